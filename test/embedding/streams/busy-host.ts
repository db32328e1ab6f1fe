/**
 * An embedding program with two nodes. It migrates a VM beside stalled and busy streams, stops the
 * nodes while those are open, and should then exit by itself.
 */
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { content } from '../../../bench/embedding/stream-content.ts';
import { createAuthority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../../src/identity/files.ts';
import { type DwcpNode, memoryGuest, startNode } from '../../../src/index.ts';
import { STREAM_LIMITS } from '../../../src/protocols/streams/types.ts';
import { until } from '../../util/until.ts';

const [, , directory = ''] = process.argv;
const host = '127.0.0.1';
const authority = await createAuthority();

async function start(id: string, peer: string, port: number): Promise<DwcpNode> {
  const identity = saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
  const own = { id, identity, dataDir: join(directory, id, 'data'), listen: { host, port: 0 } };
  return startNode({ ...own, peers: [{ id: peer, host, port }] });
}

const b = await start('b', 'a', 1);
b.streams.accept('busy', ({ stream }) => stream.resume());
b.streams.accept('stalled', () => new Promise(() => {}));
const a = await start('a', 'b', b.address.controlPort);
const names = Array.from({ length: STREAM_LIMITS.perPeer }, (_, at) =>
  at < 2 ? 'busy' : 'stalled',
);
const writers = await Promise.all(
  names.map((name) => a.streams.open('b', name, { timeoutMs: 60_000 })),
);
const codes = writers.map((writer) =>
  pipeline(content(Number.POSITIVE_INFINITY), writer).catch(({ code }) => code),
);
await until(() => a.group().leader !== null, 'a leader');
await a.adopt(memoryGuest({ name: 'vm', memoryBytes: 2 ** 25 }));
const { to } = await a.migrate('vm', { to: 'b' }).done;
await Promise.all([a.stop(), b.stop()]);
console.log(to, ...new Set(await Promise.all(codes)));
