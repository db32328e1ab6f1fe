/** Every path, link and npm script that the documents name exists. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { brokenLinks } from './links.ts';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const pages = ['docs', 'bench', 'sim', 'examples'].flatMap((directory) =>
  readdirSync(join(checkout, directory), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.md'))
    .map((name) => `${directory}/${name}`),
);
const DOCUMENTS = ['README.md', 'CONTRIBUTING.md', ...pages];
/** Build outputs, which a fresh checkout does not have. */
const BUILT = /^(?:dist|build|native\/build)\//;

function read(path: string): string {
  return readFileSync(join(checkout, path), 'utf8');
}

function dwcp(...args: readonly string[]): string {
  const bin = join(checkout, 'bin/dwcp.js');
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  return spawnSync(process.execPath, [bin, ...args], { encoding: 'utf8', env }).stdout;
}

for (const document of DOCUMENTS) {
  test(`every path that ${document} names exists`, () => {
    const words = [...read(document).matchAll(/`([^`\n]+)`/g)].flatMap(
      (match) => match[1]?.split(' ') ?? [],
    );
    const paths = words.filter((word) => /^[a-z.][\w.-]*\/[\w./-]*$/.test(word));
    const gone = paths.filter((path) => {
      const [top = ''] = path.split('/');
      // Treat text with a slash as a path only if it starts with a directory of the checkout or of
      // src.
      const roots = ['', 'src'].filter((directory) => existsSync(join(checkout, directory, top)));
      const isHere = roots.some((directory) => existsSync(join(checkout, directory, path)));
      return roots.length > 0 && !BUILT.test(path) && !isHere;
    });
    assert.deepEqual(gone, []);
  });

  test(`no link in ${document} is broken`, () => {
    assert.deepEqual(brokenLinks(checkout, document), []);
  });

  test(`every npm script that ${document} names exists`, () => {
    const { scripts } = JSON.parse(read('package.json')) as { scripts: Record<string, string> };
    const named = [...read(document).matchAll(/\bnpm run ([a-z:-]+)/g)].map((match) => match[1]);
    assert.deepEqual(
      named.filter((name) => name !== undefined && scripts[name] === undefined),
      [],
    );
  });
}

test('the generated reference pages are up to date', () => {
  const args = [join(checkout, 'scripts/reference.mjs'), '--check'];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  assert.equal(status, 0, stderr);
});

test('the error reference lists exactly the error codes in the source', () => {
  const codesIn = (text: string) => new Set(text.match(/ERR_DWCP_[A-Z_]+/g));
  const [type = ''] = read('src/util/errors.ts').split('export interface');
  const codes = codesIn(type).add('ERR_DWCP_INTERNAL');
  assert.deepEqual([...codesIn(read('docs/reference/errors.md'))].sort(), [...codes].sort());
});

test('bench/README.md lists every benchmark', () => {
  const text = read('bench/README.md');
  const list = JSON.parse(dwcp('bench', 'list', '--json')) as readonly { name: string }[];
  for (const { name } of list) assert.ok(text.includes(`\n| \`${name}\` |`), name);
});

test('every glossary term is used in the code or the docs', () => {
  const glossary = read('docs/GLOSSARY.md');
  const words = [...glossary.matchAll(/^- \*\*([^*]+)\*\*: /gm)].map((match) => match[1] ?? '');
  assert.ok(words.length > 30);
  const used = ['src', 'native', 'bench', 'scripts']
    .flatMap((directory) =>
      readdirSync(join(checkout, directory), { recursive: true, encoding: 'utf8' })
        .filter((name) => /\.(?:ts|mjs|cc|h)$/.test(name) && !name.includes('node_modules'))
        .map((name) => read(join(directory, name))),
    )
    .concat(DOCUMENTS.filter((name) => name !== 'docs/GLOSSARY.md').map(read))
    .join('\n')
    .toLowerCase()
    .replace(/[^a-z]/g, '');
  assert.deepEqual(
    words.filter((word) => !used.includes(word.toLowerCase().replace(/[^a-z]/g, ''))),
    [],
  );
});
