/** A project outside the checkout that has installed the output of `npm pack`. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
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
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const checkout: string = fileURLToPath(new URL('../../../', import.meta.url));
/** A project that has installed the package in another way, such as from a git URL. It is kept. */
const given = process.env['DWCP_TEST_PROJECT'];
export const project: string = given ?? mkdtempSync(join(tmpdir(), 'dwcp-package-'));
export const installed: string = join(project, 'node_modules/dwcp');

/** Recreates npm's layout without a registry: unpacks the tarball, and links our dependencies. */
export function install(): void {
  if (given !== undefined) return;
  // Skip the pack scripts. The checkout is already built, or this test would not be running.
  const pack = ['pack', '--ignore-scripts', '--json', '--pack-destination', project];
  execFileSync('npm', pack, { cwd: checkout, stdio: ['ignore', 'pipe', 'ignore'] });
  mkdirSync(installed, { recursive: true });
  const tarball = readdirSync(project).find((name) => name.endsWith('.tgz'));
  assert.ok(tarball !== undefined);
  execFileSync('tar', ['-xzf', join(project, tarball), '--strip-components=1', '-C', installed]);
  for (const path of productionPackages()) {
    mkdirSync(dirname(join(project, path)), { recursive: true });
    symlinkSync(join(checkout, path), join(project, path));
  }
  writeFileSync(join(project, 'package.json'), '{"type":"module","private":true}');
}

export function uninstall(): void {
  if (given === undefined) rmSync(project, { recursive: true, force: true, maxRetries: 5 });
}

/** Compiles strictly, and also checks the declarations of all packages. */
export function compile(...args: readonly string[]): void {
  const compiler = join(checkout, 'node_modules/typescript/bin/tsc');
  const strictly = ['--strict', '--skipLibCheck', 'false', '--module', 'nodenext'];
  const platform = ['--target', 'es2022', '--lib', 'es2023,esnext.disposable', '--types', 'node'];
  const { status, stdout } = spawnSync(
    process.execPath,
    [compiler, ...strictly, ...platform, ...args],
    { cwd: project, encoding: 'utf8' },
  );
  assert.equal(status, 0, stdout);
}

/** The packages that npm would install with this one, without the development dependencies. */
function productionPackages(): readonly string[] {
  const lock = JSON.parse(readFileSync(join(checkout, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, { dev?: boolean }>;
  };
  const types = ['node_modules/@types/node', 'node_modules/undici-types'];
  const all = Object.entries(lock.packages).filter(([path]) => path !== '');
  return all
    .filter(([path, { dev }]) => dev !== true || types.includes(path))
    .map(([path]) => path)
    .filter((path) => path.lastIndexOf('node_modules/') === 0);
}
