/**
 * Plants bugs in copies of this checkout. Production code has no switch for any bug, so a copy is
 * patched and compiled, and the copy's simulator is run. This file imports nothing from the
 * simulator.
 */
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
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
import { pathToFileURL } from 'node:url';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';

export interface Copy {
  /** A compiled module of the copy, such as `sim/tools.js`. */
  readonly module: (path: string) => URL;
  readonly remove: () => void;
}

/** The directories of the existing copies, which are deleted when this process exits. */
const copies = new Set<string>();
let hasCleanUpHandlers = false;

/** Installs the handlers that delete the copies on exit. Call it before creating the first copy. */
function installCleanUpHandlers(): void {
  if (hasCleanUpHandlers) return;
  hasCleanUpHandlers = true;
  process.on('exit', () => {
    for (const copy of copies) rmSync(copy, { recursive: true, force: true });
  });
  process.once('SIGINT', () => process.exit(130));
  process.once('SIGTERM', () => process.exit(143));
}

export function patchOf(id: string): string {
  const mistake = join(checkout, 'sim/museum/mistakes', `${id}.patch`);
  return existsSync(mistake) ? mistake : join(checkout, 'sim/museum/bugs', `${id}.patch`);
}

/** Whether the patch applies to this checkout without fuzz. */
export function applies(id: string): boolean {
  const args = ['-p1', '--fuzz=0', '--dry-run', '--force', '-i', patchOf(id)];
  return spawnSync('patch', args, { cwd: checkout, stdio: 'ignore' }).status === 0;
}

export function plantBug(id: string): Copy {
  if (!existsSync(join(checkout, 'src')) || !existsSync(patchOf(id))) {
    throw new DwcpError('ERR_DWCP_USAGE', `no sources here to plant "${id}" in`, {
      hint: 'The museum patches and compiles the sources: run it in a checkout of the repository.',
    });
  }
  installCleanUpHandlers();
  const root = mkdtempSync(join(tmpdir(), 'dwcp-museum-'));
  copies.add(root);
  const remove = (): void => {
    copies.delete(root);
    rmSync(root, { recursive: true, force: true });
  };
  try {
    const files = [...readPatch(id).matchAll(/^\+\+\+ b\/(\S+)/gm)].map(([, file]) => file ?? '');
    const sources = files.filter((file) => file.endsWith('.ts'));
    for (const name of [...sources, 'sim/viewer/static', 'package.json', 'tsconfig.json'])
      copy(root, name, {});
    for (const directory of ['dist/src', 'dist/sim']) copyModules(root, directory);
    const isNative = files.some((file) => file.startsWith('native/'));
    for (const name of ['node_modules', 'build', ...(isNative ? [] : ['native'])]) {
      symlinkSync(join(checkout, name), join(root, name));
    }
    if (isNative) copy(root, 'native', { preserveTimestamps: true });
    runOrThrow(root, 'patch', ['-p1', '--fuzz=0', '--force', '-i', patchOf(id)]);
    // The copy kept its timestamps, so make rebuilds only what the patch changed.
    if (isNative) runOrThrow(root, 'make', ['-C', 'native/build', 'BUILDTYPE=Release']);
    if (sources.length > 0) compile(root, sources);
  } catch (error) {
    remove();
    throw error;
  }
  return { module: (path) => pathToFileURL(join(root, 'dist', path)), remove };
}

function copy(
  root: string,
  name: string,
  options: { readonly preserveTimestamps?: boolean },
): void {
  cpSync(join(checkout, name), join(root, name), { recursive: true, ...options });
}

/**
 * Copies only `.js` files. Declarations and source maps, two thirds of a build's files, are not
 * needed.
 */
function copyModules(root: string, directory: string): void {
  mkdirSync(join(root, directory), { recursive: true });
  for (const entry of readdirSync(join(checkout, directory), { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) copyModules(root, path);
    else if (path.endsWith('.js'))
      writeFileSync(join(root, path), readFileSync(join(checkout, path)));
  }
}

/**
 * Compiles only the patched files; the rest comes from this checkout's build. Skips type checking,
 * which the unpatched code has already passed.
 */
function compile(root: string, files: readonly string[]): void {
  const project = join(root, 'tsconfig.copy.json');
  const compilerOptions = {
    noCheck: true,
    declaration: false,
    isolatedDeclarations: false,
    sourceMap: false,
    incremental: false,
    tsBuildInfoFile: null,
    noResolve: true,
    types: [],
  };
  writeFileSync(
    project,
    JSON.stringify({ extends: './tsconfig.json', compilerOptions, files, include: [] }),
  );
  runOrThrow(root, process.execPath, [
    join(root, 'node_modules/typescript/bin/tsc'),
    '-p',
    project,
  ]);
}

function runOrThrow(cwd: string, command: string, args: readonly string[]): void {
  const run = spawnSync(command, args, { cwd, encoding: 'utf8' });
  if (run.status === 0) return;
  const why = `${run.error?.message ?? ''}${run.stdout ?? ''}${run.stderr ?? ''}`.trim();
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `${command} failed in the copy: ${why}`, {
    hint: 'The museum needs "patch" and, as set-up does, the npm packages and what builds the addon.',
  });
}

/** The bug that a replay file was recorded with; null for a replay of clean code. */
export function bugOfReplay(text: string): string | null {
  try {
    const bug: unknown = (JSON.parse(text) as { readonly bug?: unknown } | null)?.bug;
    return typeof bug === 'string' && /^[a-z0-9-]+$/.test(bug) ? bug : null;
  } catch {
    return null;
  }
}

function readPatch(id: string): string {
  return readFileSync(patchOf(id), 'utf8');
}
