// The API reference: an index, and a page for each topic.
import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { INTERNAL } from './internal.mjs';
import { missingExports, readSurface } from './surface.mjs';
import { sortIntoTopics } from './topics.mjs';

const root = fileURLToPath(new URL('../../../', import.meta.url));
const COMMENT = /\/\*\*[\s\S]*?\*\//g;

const INTRODUCTION = `These pages list every export of the package. [Embedding](../programming/embedding.md) is the place to start, and
[errors](errors.md) explains each \`ErrorCode\`.
In names, \`guest\` means VM, \`group\` means cluster, and \`move\` means migration. In lists of members, \`readonly\` is left out.

Import a type from the entry point that its page names. \`Observable\` comes from \`rxjs\`, \`Logger\` from \`pino\`, \`fc.Arbitrary\` from
\`fast-check\`, and \`Readable\` and \`Writable\` from \`node:stream\`. A class without a constructor is exported only as a type.`;

/** Returns the paragraphs of each page, by the page's name. */
export function apiPages() {
  const surface = readSurface();
  const missing = missingExports(surface);
  if (missing.length > 0) throw new Error(missing.join('\n'));
  const topics = sortIntoTopics(surface);
  const code = formatted(topics.flatMap(({ exports }) => exports));
  const pages = topics.map((topic) => [topic.page, topicPage(topic, linker(topic, topics), code)]);
  return { api: indexPage(topics), ...Object.fromEntries(pages) };
}

function indexPage(topics) {
  const rows = topics.map(
    ({ page, entry, title, about }) => `| \`${entry}\` | [${title}](${page}.md) | ${about} |`,
  );
  const internal = INTERNAL.map(
    ({ names, reason }) => `- ${names.map((name) => `\`${name}\``).join(', ')}: ${reason}`,
  );
  return [
    '# API reference',
    INTRODUCTION,
    ['| import from | page | contents |', '|---|---|---|', ...rows].join('\n'),
    '## Internal members',
    'The declarations also have these, which only dwcp itself uses. Their types are not exported.',
    internal.join('\n'),
  ];
}

function topicPage({ entry, title, about, guide, exports }, link, code) {
  const names = exports.map(({ name }) => name).sort((a, b) => a.localeCompare(b, 'en'));
  return [
    `# ${title}`,
    `${about} Import from \`${entry}\`.\nSee also the guide to ${guide}, and the [other API pages](api.md).`,
    names.map((name) => link(name)).join(' · '),
    ...exports.flatMap((each) => [
      `## ${each.name}`,
      codeBlock(code.get(each)),
      prose(each.doc, link),
      references(each, link),
      memberList(each.members, link, each.name),
    ]),
  ].filter((paragraph) => paragraph !== '');
}

/** A bare `interface Name` would only repeat the heading. */
function codeBlock(signature) {
  return /^interface \w+$/.test(signature) ? '' : `\`\`\`ts\n${signature}\n\`\`\``;
}

function memberList(members, link, owner, indent = '') {
  const lines = members.flatMap((member) => {
    const signature = oneLine(member.signature.replace(COMMENT, ''));
    const head = `\`${signature.replace(/\breadonly (?=\w+\$?\??(?::| =))/g, '')}\``;
    const text = [prose(member.doc, link), references({ ...member, name: owner }, link)];
    const body = text
      .filter((part) => part !== '')
      .map((part) => part.replace(/^(?=.)/gm, `${indent}  `));
    return [
      `${indent}- ${head}${body.length > 0 ? '\\' : ''}`,
      ...body,
      memberList(member.members, link, owner, `${indent}  `),
    ];
  });
  return lines.filter((line) => line !== '').join('\n');
}

/** Markdown has no links inside code, so the types of a signature are listed after it. */
function references({ name, own }, link) {
  const names = [...new Set(own.map((used) => used.name))].filter((used) => used !== name);
  return names.length === 0 ? '' : `See ${names.map((used) => link(used)).join(', ')}.`;
}

function prose(doc, link) {
  return doc.replace(/\{@link\s+([\w.$]+)\s*\}/g, (_, target) =>
    link(target.split('.')[0], target),
  );
}

/** Returns a function that links to an export, or gives plain code for any other name. */
function linker(from, topics) {
  const visible = [from.entry, 'dwcp'].flatMap((entry) => topics.filter((t) => t.entry === entry));
  return (name, text = name) => {
    const topic = visible.find(({ exports }) => exports.some((each) => each.name === name));
    if (topic === undefined) return `\`${text}\``;
    const page = topic === from ? '' : `${topic.page}.md`;
    return `[\`${text}\`](${page}#${anchorOf(name, topic)})`;
  };
}

/** Anchors ignore case, so the second of `faultPlan` and `FaultPlan` gets a number. */
function anchorOf(name, { exports }) {
  const alike = exports.filter((each) => each.name.toLowerCase() === name.toLowerCase());
  const index = alike.findIndex((each) => each.name === name);
  return `${name.toLowerCase()}${index === 0 ? '' : `-${index}`}`;
}

function oneLine(text) {
  return text
    .replace(/\s+/g, ' ')
    .replace(/[;,] \}/g, ' }')
    .replace(/;$/, '')
    .trim();
}

/** The compiler puts each property on its own line, so functions and type aliases go through the formatter. */
function formatted(exports) {
  const code = new Map(exports.map((each) => [each, oneLine(each.signature)]));
  const long = exports.filter(({ signature }) => /^(?:type|function) /.test(signature));
  const source = long.map(({ signature }) => `declare ${signature.replace(/\{\s+(?=\w)/g, '{ ')}`);
  const output = execFileSync(
    `${root}node_modules/.bin/biome`,
    ['format', '--stdin-file-path=signatures.d.ts'],
    { cwd: root, encoding: 'utf8', input: source.join('\n') },
  );
  const blocks = output.split(/^declare /m).slice(1);
  for (const [index, each] of long.entries()) code.set(each, blocks[index].trim());
  return code;
}
