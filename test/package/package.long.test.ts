/**
 * Uses the output of `npm pack` as another project would: from a separate directory, and only
 * through its exports.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { brokenLinks } from '../docs/links.ts';
import { checkout, compile, install, installed, project, uninstall } from './project.ts';

before(install);
after(uninstall);

function filesBelow(directory: string): readonly string[] {
  const entries = readdirSync(directory, { recursive: true, withFileTypes: true });
  return entries
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name).slice(directory.length + 1))
    .sort();
}

function entryPoints(): readonly string[] {
  const { exports } = JSON.parse(readFileSync(join(installed, 'package.json'), 'utf8')) as {
    exports: Record<string, unknown>;
  };
  const paths = Object.keys(exports).filter((path) => !path.endsWith('.json'));
  return paths.map((path) => `dwcp${path.slice(1)}`);
}

test('the package contains the native binaries and all their sources, and no tests', () => {
  const packed = filesBelow(installed);
  const sources = filesBelow(join(checkout, 'native'))
    .filter((path) => !/^(?:build|node_modules)\//.test(path))
    .map((path) => `native/${path}`);
  assert.ok(sources.includes('native/binding.gyp'));
  assert.deepEqual(
    sources.filter((path) => !packed.includes(path)),
    [],
  );
  assert.deepEqual(
    packed.filter((path) => /(?:^|\/)test\/|\.map$|^native\/(?:build|node_modules)\//.test(path)),
    [
      'dwcp-account',
      'dwcp-guard',
      'dwcp-guest',
      'dwcp-inject',
      'dwcp-rbd-id',
      'dwcp-release',
      'dwcp-throttle',
      'dwcp.node',
    ].map((name) => `native/build/Release/${name}`),
  );
});

test('every link in the documents of the package leads to a file of the package', () => {
  const documents = filesBelow(installed).filter((path) => path.endsWith('.md'));
  assert.ok(documents.includes('docs/reference/api.md'));
  const broken = documents.flatMap((document) =>
    brokenLinks(installed, document).map((link) => `${document}: ${link}`),
  );
  assert.deepEqual(broken, []);
});

test('the declarations of every entry point pass a strict type check', () => {
  const source = entryPoints().map((name, at) => `export type * as entry${at} from '${name}';`);
  writeFileSync(join(project, 'entries.ts'), source.join('\n'));
  compile('entries.ts', '--noEmit', '--exactOptionalPropertyTypes');
});

test('the packaged native binaries link only against the C library', () => {
  for (const name of [
    'dwcp.node',
    'dwcp-account',
    'dwcp-guard',
    'dwcp-guest',
    'dwcp-inject',
    'dwcp-rbd-id',
    'dwcp-release',
    'dwcp-throttle',
  ]) {
    const path = join(installed, 'native/build/Release', name);
    const needed = execFileSync('readelf', ['--dynamic', path], { encoding: 'utf8' });
    const libraries = [...needed.matchAll(/\(NEEDED\).*\[(.+)\]/g)].map((match) => match[1] ?? '');
    assert.ok(libraries.length > 0);
    assert.deepEqual(
      libraries.filter(
        (library) => !/^(?:lib(?:c|m|dl|pthread)|ld-linux-x86-64)\.so\.\d$/.test(library),
      ),
      [],
    );
  }
});

test('the install script runs without errors or output in the installed package', () => {
  const args = [join(installed, 'scripts/setup.mjs'), '--installed'];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  assert.deepEqual({ status, stderr }, { status: 0, stderr: '' });
});

test('the simulation example runs from the path that the documentation gives', () => {
  const args = ['sim', 'run', 'dist/examples/simulate.js', '--seed', '12', '--json'];
  const { stdout, status } = spawnSync(
    process.execPath,
    [join(installed, 'bin/dwcp.js'), ...args],
    {
      cwd: project,
      encoding: 'utf8',
    },
  );
  assert.equal(status, 0, stdout);
  assert.match(stdout, /"scenario":"forgetful-register"/);
});

test('every bin, exports and imports target in package.json exists in the package', () => {
  const manifest = JSON.parse(readFileSync(join(installed, 'package.json'), 'utf8')) as {
    bin: Record<string, string>;
    exports: Record<string, string | Record<string, string>>;
    imports: Record<string, Record<string, string>>;
  };
  const named = [manifest.bin, manifest.exports, manifest.imports].flatMap((map) =>
    Object.values(map).flatMap((to) => (typeof to === 'string' ? [to] : Object.values(to))),
  );
  assert.ok(named.length >= 6);
  assert.deepEqual(
    named.filter((path) => !existsSync(join(installed, path))),
    [],
  );
});

test('a program that embeds the package compiles against its types and migrates a VM', () => {
  const dwcp = join(installed, 'bin/dwcp.js');
  const run = (...args: string[]) =>
    execFileSync(process.execPath, args, { cwd: project, encoding: 'utf8', stdio: 'pipe' });
  for (const specifier of entryPoints()) {
    run('--input-type=module', '--eval', `import ${JSON.stringify(specifier)}; process.exit(0)`);
  }
  run(dwcp, 'keys', 'init');
  run(dwcp, 'keys', 'issue', 'host-a');
  run(dwcp, 'keys', 'issue', 'host-b');
  cpSync(join(installed, 'examples/embed.ts'), join(project, 'embed.ts'));
  compile('embed.ts');
  const receipt = JSON.parse(run('embed.js', './dwcp-keys')) as unknown;
  assert.deepEqual(receipt, { verified: true, from: 'host-a', to: 'host-b' });
});
