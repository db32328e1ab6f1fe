/**
 * Which directory may import which. An unlisted directory is an error, so that adding one is a
 * deliberate decision.
 */
import type { SourceFile } from './source-file.ts';

/** The actors, and every layer below them. */
const RUNTIME: readonly string[] = [
  ...['src/util', 'src/ports', 'src/protocols', 'src/storage', 'src/native', 'src/api'],
  ...['src/transports', 'src/hypervisors', 'src/identity', 'src/system', 'src/actors', '#wire'],
];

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
  ['src/actors', RUNTIME],
  ['src/api', ['src/util', 'src/ports']],
  ['src/crdt', ['src/protocols']],
  ['src/raft', ['src/util', 'src/ports', 'src/protocols']],
  ['src/agent', RUNTIME],
  ['src/index', [...RUNTIME, 'src/agent']],
  ['src/lab', ['src/util', 'src/ports', 'src/api', 'src/identity', 'src/agent']],
  ['bench', [...RUNTIME, 'src/agent', 'src/index', 'src/lab', 'sim']],
  ['src/cli', [...RUNTIME, 'src/agent', 'src/index', 'src/lab', 'sim', 'bench']],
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
  'src/storage/disk-reserve.ts',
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
    if (to !== from && !allowed.includes(to)) {
      problems.push(`${file.path}: ${from} may not import ${specifier}`);
    }
    if (ABOVE_ENGINES.test(file.path) && OF_AN_ENGINE.test(target ?? '')) {
      problems.push(`${file.path}: what both engines share may not import ${specifier}`);
    }
    if (crossesDrivers(file.path, target)) {
      problems.push(`${file.path}: what both drivers need belongs in vmm/: ${specifier}`);
    }
    if (!typeOnly && from === 'src/ports' && to !== from) {
      problems.push(
        `${file.path}: ports may import only types, and each other's schemas: ${specifier}`,
      );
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

/** The other layers that each layer really imports, types and deferred imports included. */
export function layerImports(files: readonly SourceFile[]): Map<string, Set<string>> {
  const graph = new Map<string, Set<string>>();
  for (const { path, imports } of files) {
    const from = layerOf(path);
    const targets = graph.get(from) ?? new Set<string>();
    for (const { target } of imports) if (target !== null) targets.add(layerOf(target));
    targets.delete(from);
    graph.set(from, targets);
  }
  return graph;
}
