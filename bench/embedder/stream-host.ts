/** One host of `bench streams`. It loads only what its `Program` needs. */
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { StartNodeOptions } from '../../src/api.ts';
import { checkContent, content } from './stream-content.ts';

/** Sends the pieces to the other host, and resolves when that host has checked all of them. */
export type Carrier = (pieces: Iterable<Buffer>) => Promise<void>;

export type Program = 'dwcp' | 'grpc' | 'grpc beside a node';

export type StreamOrder =
  | { readonly type: 'collectGarbage' }
  | { readonly type: 'send'; readonly sizeBytes: number; readonly writeBytes: number }
  | { readonly type: 'report' };

export interface StreamAnswer {
  /** How long the order took. */
  readonly seconds: number;
  /** The size of the last stream that this host received. */
  readonly checkedBytes: number;
  /** The most resident memory that this process has had. */
  readonly peakBytes: number;
}

const options = JSON.parse(process.argv[2] ?? '') as StartNodeOptions;
let checkedBytes = 0;

async function read(stream: Readable): Promise<void> {
  checkedBytes = 0;
  checkedBytes = await checkContent(stream);
}

async function dwcpCarrier(): Promise<Carrier> {
  const { startNode } = await import('../../src/index.ts');
  const node = await startNode(options);
  node.streams.accept('bench', ({ stream }) => read(stream));
  await node.ready();
  return async (pieces) => pipeline(pieces, await node.streams.open('host-1', 'bench'));
}

async function startIdleNode(): Promise<void> {
  const { startNode } = await import('../../src/index.ts');
  const { id, identity, dataDir, listen } = options;
  await startNode({ id, identity, dataDir, listen: { ...listen, port: 0 }, peers: [] });
}

function collectGarbage(): void {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
}

process.once('disconnect', () => process.exit());
const program = process.argv[3] as Program;
if (program === 'grpc beside a node') await startIdleNode();
const send =
  program === 'dwcp'
    ? await dwcpCarrier()
    : await (await import('./stream-grpc.ts')).grpcCarrier(options, read);

process.on('message', async (order: StreamOrder) => {
  const startedMs = performance.now();
  if (order.type === 'collectGarbage') collectGarbage();
  if (order.type === 'send') await send(content(order.sizeBytes, order.writeBytes));
  const seconds = (performance.now() - startedMs) / 1000;
  const peakBytes = process.resourceUsage().maxRSS * 1024;
  process.send?.({ seconds, checkedBytes, peakBytes } satisfies StreamAnswer);
});
process.send?.('ready');
