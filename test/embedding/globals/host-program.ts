/**
 * A program that uses some of dwcp's dependencies itself. It prints, as JSON, what each step of
 * embedding dwcp changed in the state that the two share. Its arguments are the data directory and
 * the identity of host `a`.
 */
import { createRequire } from 'node:module';
import { Snapshot } from './snapshot.ts';

const require = createRequire(import.meta.url);
const [, , dataDir = '', identity = ''] = process.argv;
const SHARED = ['protobufjs', 'rxjs', 'zod', 'prom-client', '@grpc/grpc-js', 'nact', 'pino'];
const BUILT_IN = [
  'crypto',
  'dns',
  'events',
  'fs',
  'http',
  'net',
  'stream',
  'timers',
  'tls',
  'util',
];
const roots: Record<string, object> = { globalThis, process };
// Node replaces many of its own properties when they are first read, which an import does.
for (const name of BUILT_IN) roots[name] = (await import(`node:${name}`)).default;
for (const name of Object.getOwnPropertyNames(globalThis)) Reflect.get(globalThis, name);
const ignored = new Set([Reflect.get(process, 'moduleLoadList')]);

const changes: Record<string, string[]> = {};
async function watch(step: string, run: () => Promise<unknown>): Promise<void> {
  const snapshot = new Snapshot(roots, ignored);
  await run();
  changes[step] = snapshot.changes();
}

await watch('dependencies', async () => {
  for (const name of SHARED) roots[name] = require(name);
});
await watch('dwcp', () => import('../../../src/index.ts'));
await watch('dwcp/raft', () => import('../../../src/raft.ts'));
await watch('dwcp/crdt', () => import('../../../src/crdt.ts'));
await watch('a node', async () => {
  const { startNode } = await import('../../../src/index.ts');
  const { until } = await import('../../util/until.ts');
  const node = await startNode({
    id: 'a',
    identity: JSON.parse(identity),
    dataDir,
    listen: { host: '127.0.0.1', port: 0 },
    peers: [],
  });
  await until(() => node.group().leader !== null, 'a leader');
  await node.stop();
});
// The simulator wraps Node's own clocks and I/O on purpose, so only the dependencies are watched.
for (const name of Object.keys(roots)) if (!SHARED.includes(name)) ignored.add(roots[name]);
await watch('dwcp/sim', () => import('../../../sim/index.ts'));
console.log(JSON.stringify(changes));
