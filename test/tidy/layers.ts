/**
 * Which directory may import which. An unlisted directory is an error, so that adding one is a
 * deliberate decision.
 */
import { dirname } from 'node:path';
import type { SourceFile } from './source-file.ts';

/** `src/native` is the file `src/native.ts` with its folder, whose `addon.ts` alone loads the addon. */
const ARROWS: ReadonlyMap<string, readonly string[]> = new Map([
  ['src/util', []],
  ['src/ports', ['src/util']],
  ['src/protocols', ['src/util', 'src/ports', '#wire']],
  ['src/storage', ['src/util', 'src/ports', 'src/protocols', '#wire']],
  ['src/native', ['src/util', 'src/ports']],
  ['src/transports', ['src/util', 'src/ports', 'src/native', 'src/identity', '#wire']],
  [
    'src/hypervisors',
    ['src/util', 'src/ports', 'src/protocols', 'src/native', 'src/system', '#wire'],
  ],
  ['src/identity', ['src/util', 'src/ports']],
  ['src/system', ['src/util', 'src/ports']],
  [
    'src/actors',
    [
      ...['src/util', 'src/ports', 'src/protocols', 'src/storage', 'src/native', 'src/api'],
      ...['src/transports', 'src/hypervisors', 'src/identity', 'src/system', '#wire'],
    ],
  ],
  ['src/api', ['src/util', 'src/ports']],
  ['src/crdt', ['src/protocols']],
  ['src/raft', ['src/util', 'src/ports', 'src/protocols']],
  ['src/index', ['src/*', '#wire']],
  ['src/agent', ['src/*', '#wire']],
  ['src/lab', ['src/util', 'src/ports', 'src/api', 'src/identity', 'src/agent']],
  ['src/cli', ['src/*', 'bench', 'sim', '#wire']],
  [
    'sim',
    // The simulator may use only `native/core` and the page kernels from native code, and only the
    // hypervisor code that runs on ports.
    [
      ...['src/util', 'src/ports', 'src/protocols', 'src/storage', 'src/actors', 'src/native'],
      ...['src/api', 'src/hypervisors', '#wire'],
    ],
  ],
]);

/** The files that touch a real disk. The rest of `src/storage` also runs in simulations. */
const REAL_STORAGE: ReadonlySet<string> = new Set([
  'src/storage/node-disk.ts',
  'src/storage/fs-calls.ts',
  'src/storage/data-directory-lock.ts',
]);

/** These folders serve both engines, so they import neither, not even a type or a port. */
const ABOVE_ENGINES = /^src\/(?:actors\/consensus|protocols\/(?:consensus|ownership))\//;
const OF_AN_ENGINE = /\b(?:raft|pbft)\b/;

/** The two drivers, and `vmm`, the layer that they share. */
const DRIVER = /^src\/(?:hypervisors|protocols|ports)\/(qemu|libvirt|vmm)\//;

function crossesDrivers(path: string, target: string | null): boolean {
  const [from, to] = [path, target ?? ''].map((each) => DRIVER.exec(each)?.[1]);
  return from !== undefined && to !== undefined && to !== from && to !== 'vmm';
}

export function layerProblems(file: SourceFile): string[] {
  const from = layerOf(file.path);
  const allowed = ARROWS.get(from);
  if (allowed === undefined) return [`${file.path}: folder ${from} has no row in the layer table`];
  const problems: string[] = [];
  if (from === 'src/ports' && /\b(?:function|class)\b|=>\s*\{/.test(file.code)) {
    problems.push(`${file.path}: ports are interfaces and constants, without code`);
  }
  for (const { specifier, target, typeOnly } of file.imports) {
    const to = target === null ? specifier : layerOf(target);
    if (from === 'src/storage' && specifier.startsWith('node:') && !REAL_STORAGE.has(file.path)) {
      problems.push(
        `${file.path}: formats and recovery run over the Disk port, without ${specifier}`,
      );
    }
    if (target === null && specifier !== '#wire') continue; // purityProblems checks packages.
    const known = to === from || allowed.includes(to);
    const wildcard = allowed.includes('src/*') && to.startsWith('src/');
    if (!known && !wildcard) problems.push(`${file.path}: ${from} may not import ${specifier}`);
    if (ABOVE_ENGINES.test(file.path) && OF_AN_ENGINE.test(target ?? '')) {
      problems.push(`${file.path}: what both engines share may not import ${specifier}`);
    }
    if (crossesDrivers(file.path, target)) {
      problems.push(`${file.path}: what both drivers need belongs in vmm/: ${specifier}`);
    }
    if (!typeOnly && from === 'src/ports') {
      problems.push(`${file.path}: ports may import only types: ${specifier}`);
    }
    if (from === 'sim' && target?.endsWith('/node-disk.ts') === true) {
      problems.push(`${file.path}: a simulation never touches the real disk`);
    }
  }
  return problems;
}

function layerOf(path: string): string {
  const [first, second] = path.split('/');
  if (first !== 'src' || second === undefined) return first ?? '';
  return `src/${second.replace(/\.(?:d\.)?ts$/, '')}`;
}

/** Cycles among imports that remain at run time, each reported once, at its first file. */
export function importCycles(files: readonly SourceFile[]): string[] {
  const graph = new Map(
    files.map((file) => [
      file.path,
      file.imports.flatMap(({ target, typeOnly }) =>
        target !== null && !typeOnly ? [target] : [],
      ),
    ]),
  );
  return cyclesIn(graph);
}

/**
 * Cycles between the files below `root` and between their folders, or between the groups of files
 * that `groupings` make. Imports of types count too.
 */
export function cyclesBelow(
  root: string,
  files: readonly SourceFile[],
  groupings: readonly ((path: string) => string)[] = [(path) => path, dirname],
): string[] {
  const edges = files
    .flatMap(({ path, imports }) => imports.map(({ target }) => [path, target ?? ''] as const))
    .filter((edge) => edge.every((path) => path.startsWith(`${root}/`)));
  return groupings.flatMap((nodeOf) => {
    const graph = new Map<string, Set<string>>();
    for (const [from, to] of edges.map((edge) => edge.map(nodeOf) as [string, string])) {
      if (from !== to) graph.set(from, (graph.get(from) ?? new Set<string>()).add(to));
    }
    return cyclesIn(graph);
  });
}

function cyclesIn(graph: ReadonlyMap<string, Iterable<string>>): string[] {
  const done = new Set<string>();
  const problems: string[] = [];
  const visit = (path: string, trail: readonly string[]): void => {
    const start = trail.indexOf(path);
    if (start >= 0) {
      problems.push(`import cycle: ${[...trail.slice(start), path].join(' -> ')}`);
      return;
    }
    if (done.has(path)) return;
    for (const next of graph.get(path) ?? []) visit(next, [...trail, path]);
    done.add(path);
  };
  for (const path of graph.keys()) visit(path, []);
  return problems;
}

/**
 * The external packages loaded before the first line of `entry` runs, each with the file that
 * imports it.
 */
export function packagesAtStart(files: readonly SourceFile[], entry: string): string[] {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const reached = new Set([entry]);
  const packages = new Map<string, string>();
  for (const path of reached) {
    for (const { specifier, target, typeOnly, deferred } of byPath.get(path)?.imports ?? []) {
      if (typeOnly || deferred) continue;
      if (target !== null) reached.add(target);
      else if (!specifier.startsWith('node:')) packages.set(specifier, path);
    }
  }
  return [...packages].map(([specifier, path]) => `${specifier} in ${path}`);
}
