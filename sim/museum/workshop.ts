/**
 * Plants bugs in copies of this checkout. Production code has no switch for any bug, so a copy is
 * patched and compiled, and its simulator or test is run. This file imports nothing from the
 * simulator.
 */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { readJson } from '../../src/util/input/json.ts';
import { type Bug, patchOf } from './bug.ts';

export interface Copy {
  readonly root: string;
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

/** Whether the patch applies to this checkout without fuzz. */
export function applies(id: string): boolean {
  const args = ['-p1', '--fuzz=0', '--dry-run', '--force', '-i', patchOf(id)];
  return spawnSync('patch', args, { cwd: checkout, stdio: 'ignore' }).status === 0;
}

export function plantBug({ id, files }: Bug): Copy {
  installCleanUpHandlers();
  const root = mkdtempSync(join(tmpdir(), 'dwcp-museum-'));
  copies.add(root);
  const remove = (): void => {
    copies.delete(root);
    rmSync(root, { recursive: true, force: true });
  };
  try {
    const sources = files.filter((file) => file.endsWith('.ts'));
    const isNative = files.some((file) => file.startsWith('native/'));
    copyCheckout(root, ['node_modules', 'build', ...(isNative ? [] : ['native'])]);
    runOrThrow(root, 'patch', ['-p1', '--fuzz=0', '--force', '-i', patchOf(id)]);
    // The copy kept its timestamps, so make rebuilds only what the patch changed.
    if (isNative) runOrThrow(root, 'make', ['-C', 'native/build', 'BUILDTYPE=Release']);
    if (sources.length > 0) compile(root, sources);
  } catch (error) {
    remove();
    throw error;
  }
  return { root, module: (path) => pathToFileURL(join(root, 'dist', path)), remove };
}

/** `shared` names the directories that the patch leaves alone, and that need no copy. */
function copyCheckout(root: string, shared: readonly string[]): void {
  // Without .git, the copy's command does not set itself up, which would write to `shared`.
  for (const name of readdirSync(checkout).filter((each) => each !== '.git')) {
    const [from, to] = [join(checkout, name), join(root, name)];
    if (shared.includes(name)) symlinkSync(from, to);
    else cpSync(from, to, { recursive: true, preserveTimestamps: true, filter: isNeededToRun });
  }
}

/** Declarations and source maps are two thirds of a build's files. */
function isNeededToRun(path: string): boolean {
  return !/\.(?:d\.ts|js\.map)$/.test(path);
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
  runOrThrow(root, process.execPath, ['scripts/mark-generators.mjs']);
  runOrThrow(root, process.execPath, ['scripts/bundle.mjs']);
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
  const bug = (readJson(text) as { readonly bug?: unknown } | null)?.bug;
  return typeof bug === 'string' && /^[a-z0-9-]+$/.test(bug) ? bug : null;
}
