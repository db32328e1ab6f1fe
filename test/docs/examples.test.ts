/**
 * Checks the examples in docs/programming/ in a project that depends on the built package. A `ts`
 * block must pass a strict type check, and a `js` block is a whole program that must run.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const PAGES = join(checkout, 'docs/programming');
const FREE_NAMES = fileURLToPath(new URL('./free-names.js', import.meta.url));
/** The reader's own files and packages, which the free names stand in for. */
const NOT_INSTALLED = / from '(?:\.\.?\/[^']+|@bufbuild\/protobuf)'/g;
const PLANTED = [
  "```ts\nconst { id } = node;\nnode.migrate(id, { too: 'b' });\n```",
  "```ts\nimport { startAgents } from 'dwcp';\n```",
  '```ts\nconsole.log(id);\n```',
  "```js\nimport { createRafts } from 'dwcp/raft';\n```",
].join('\n');

interface Example {
  /** A name of its own, such as `actors.md.2.mts`. */
  readonly file: string;
  /** Starts with empty lines, so that it has the line numbers of its page. */
  readonly code: string;
}

const outside = mkdtempSync(join(tmpdir(), 'dwcp-examples-'));
const project = join(outside, 'project');
const examples = readdirSync(PAGES, { recursive: true, encoding: 'utf8' })
  .filter((page) => page.endsWith('.md'))
  .flatMap((page) => examplesOf(page, readFileSync(join(PAGES, page), 'utf8')));
const planted = examplesOf('planted.md', PLANTED);
let problems: readonly string[] = [];

before(() => {
  mkdirSync(join(project, 'node_modules'), { recursive: true });
  symlinkSync(checkout, join(project, 'node_modules/dwcp'));
  symlinkSync(join(checkout, 'node_modules'), join(outside, 'node_modules'));
  const all = [...examples, ...planted];
  for (const { file, code } of all) writeFileSync(join(project, file), code);
  const files = all.map(({ file }) => file);
  problems = [
    ...typeErrors(files.filter((file) => file.endsWith('.mts'))),
    ...files.filter((file) => file.endsWith('.mjs')).flatMap(failureOf),
  ];
});

after(() => rmSync(outside, { recursive: true, force: true }));

test('every example in docs/programming/ type-checks or runs', () => {
  assert.ok(examples.length >= 10);
  const real = problems.filter((problem) => !problem.startsWith('planted.md'));
  assert.ok(real.length === 0, `${real.join('\n')}\nDeclare names in test/docs/free-names.ts.`);
});

test('the example check detects a wrong option, a missing export and a name defined in another block', () => {
  const found = problems.filter((problem) => problem.startsWith('planted.md')).join('\n');
  assert.match(found, /^planted\.md:3: .*'too'/m);
  assert.match(found, /^planted\.md:6: .*'startAgents'/m);
  assert.match(found, /^planted\.md:9: .*'id'/m);
  assert.match(found, /^planted\.md\.3\.mjs fails: .*createRafts/ms);
});

function examplesOf(page: string, text: string): readonly Example[] {
  const blocks = [...text.matchAll(/^ *```(ts|typescript|js|javascript)\b.*$([\s\S]*?)^ *```/gm)];
  return blocks.map(({ 1: language = '', 2: code = '', index }, at) => ({
    file: `${page.replaceAll('/', '-')}.${at}.m${language[0]}s`,
    code:
      text.slice(0, index).replace(/[^\n]/g, '') +
      code.replace(NOT_INSTALLED, ` from ${JSON.stringify(FREE_NAMES)}`),
  }));
}

/** One line for each error, such as "actors.md:12: TS2304: ...". */
function typeErrors(files: readonly string[]): readonly string[] {
  writeFileSync(join(project, 'globals.d.ts'), freeNamesAsGlobals());
  const { stdout, stderr } = spawnSync(
    join(checkout, 'node_modules/.bin/tsc'),
    [
      ...['--noEmit', '--strict', '--skipLibCheck', '--pretty', 'false', '--module', 'nodenext'],
      ...['--target', 'es2022', '--lib', 'es2023,esnext.disposable', '--types', 'node'],
      ...['globals.d.ts', ...files],
    ],
    { cwd: project, encoding: 'utf8' },
  );
  return `${stdout}${stderr}`
    .split(/\n(?! )/)
    .filter((error) => error !== '')
    .map((error) => error.replace(/\.\d+\.mts\((\d+),\d+\): error/, ':$1:'));
}

function freeNamesAsGlobals(): string {
  const text = readFileSync(FREE_NAMES.replace(/\.js$/, '.d.ts'), 'utf8');
  const namesAfter = (start: RegExp): readonly string[] =>
    [...text.matchAll(start)].flatMap(([, names = '']) => names.match(/\w+/g) ?? []);
  const module = `import(${JSON.stringify(FREE_NAMES)})`;
  const values = namesAfter(/^export (?:declare \w+ )?(\{.*\}|\w+(?=[:(<]))/gm);
  const types = namesAfter(/^export (?:type|interface) (\{.*\}|\w+\b(?!<))/gm);
  return [
    ...values.map((name) => `declare const ${name}: typeof ${module}.${name};`),
    ...types.map((name) => `type ${name} = ${module}.${name};`),
  ].join('\n');
}

function failureOf(file: string): readonly string[] {
  const options = { cwd: project, encoding: 'utf8', timeout: 60_000 } as const;
  const { status, stderr } = spawnSync(process.execPath, [file], options);
  return status === 0 ? [] : [`${file} fails: ${stderr}`];
}
