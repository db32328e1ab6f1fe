/** One host of `bench embedding`. It loads either dwcp or grpc-js, so that neither burdens the other. */
import { randomBytes } from 'node:crypto';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { checkContent, content } from './stream-content.ts';

export type HostOrder =
  | { readonly type: 'ask'; readonly count: number; readonly payloadBytes: number }
  | { readonly type: 'send'; readonly sizeBytes: number; readonly writeBytes: number }
  | { readonly type: 'collectGarbage' | 'report' };

export interface HostAnswer {
  /** How long each call of the order took. */
  readonly timesMs: readonly number[];
  /** The size of the last stream that this host received. */
  readonly checkedBytes: number;
  /** The most resident memory that this process has had. */
  readonly peakBytes: number;
}

const options = JSON.parse(process.argv[2] ?? '') as StartNodeOptions;
let checkedBytes = 0;

process.once('disconnect', () => process.exit());
const { startCalls } = await (process.argv[3] === 'grpc'
  ? import('./grpc-calls.ts')
  : import('./dwcp-calls.ts'));
const calls = await startCalls(options, async (stream) => {
  checkedBytes = 0;
  checkedBytes = await checkContent(stream);
});
process.on('message', async (order: HostOrder) => {
  const timesMs = await execute(order);
  const peakBytes = process.resourceUsage().maxRSS * 1024;
  process.send?.({ timesMs, checkedBytes, peakBytes } satisfies HostAnswer);
});
process.send?.('ready');

async function execute(order: HostOrder): Promise<readonly number[]> {
  switch (order.type) {
    case 'ask':
      return await timeAsks(order.count, order.payloadBytes);
    case 'send': {
      const startedMs = performance.now();
      await calls.send(content(order.sizeBytes, order.writeBytes));
      return [performance.now() - startedMs];
    }
    case 'collectGarbage':
      setFlagsFromString('--expose-gc');
      runInNewContext('gc')();
      return [];
    case 'report':
      return [];
  }
}

async function timeAsks(count: number, payloadBytes: number): Promise<readonly number[]> {
  const data = randomBytes(payloadBytes);
  const timesMs: number[] = [];
  for (let serial = 1; serial <= count; serial += 1) {
    const startedMs = performance.now();
    const reply = await calls.ask({ serial, data });
    timesMs.push(performance.now() - startedMs);
    assert(reply.serial === serial && data.equals(reply.data), `call ${serial} was echoed`);
  }
  return timesMs;
}
