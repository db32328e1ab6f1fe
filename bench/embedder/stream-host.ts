/** One host of `bench streams`. It runs a dwcp node or grpc-js, and loads only that one. */
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { StartNodeOptions } from '../../src/api.ts';
import { checkContent, content } from './stream-content.ts';

/** Sends the pieces to the other host, and resolves when that host has checked all of them. */
export type Carrier = (pieces: Iterable<Buffer>) => Promise<void>;

export type StreamOrder =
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

process.once('disconnect', () => process.exit());
const send =
  process.argv[3] === 'grpc'
    ? await (await import('./stream-grpc.ts')).grpcCarrier(options, read)
    : await dwcpCarrier();

process.on('message', async (order: StreamOrder) => {
  const startedMs = performance.now();
  if (order.type === 'send') await send(content(order.sizeBytes, order.writeBytes));
  const seconds = (performance.now() - startedMs) / 1000;
  const peakBytes = process.resourceUsage().maxRSS * 1024;
  process.send?.({ seconds, checkedBytes, peakBytes } satisfies StreamAnswer);
});
process.send?.('ready');
