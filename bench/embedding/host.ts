/** One host of `bench embedding`. It loads either dwcp or grpc-js, so that neither burdens the other. */

import { randomBytes } from 'node:crypto';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { childPlan, serve } from '../child.ts';
import { checkContent, content } from './stream-content.ts';

export type Host = typeof functions;

const { isGrpc, ...options } = childPlan<StartNodeOptions & { readonly isGrpc: boolean }>();
let checkedBytes = 0;

const { startCalls } = await (isGrpc ? import('./grpc-calls.ts') : import('./dwcp-calls.ts'));
const calls = await startCalls(options, async (stream) => {
  checkedBytes = 0;
  checkedBytes = await checkContent(stream);
});

const functions = {
  /** Resolves with the milliseconds of each call. */
  async ask(count: number, payloadBytes: number) {
    const data = randomBytes(payloadBytes);
    const timesMs: number[] = [];
    for (let serial = 1; serial <= count; serial += 1) {
      const startedMs = performance.now();
      const reply = await calls.ask({ serial, data });
      timesMs.push(performance.now() - startedMs);
      assert(reply.serial === serial && data.equals(reply.data), `call ${serial} was echoed`);
    }
    return timesMs;
  },

  /** Resolves with the stream's milliseconds. */
  async send(sizeBytes: number, writeBytes: number) {
    const startedMs = performance.now();
    await calls.send(content(sizeBytes, writeBytes));
    return performance.now() - startedMs;
  },

  collectGarbage() {
    setFlagsFromString('--expose-gc');
    runInNewContext('gc')();
  },

  /** The size of the last stream that this host received. */
  checkedBytes: () => checkedBytes,
  /** The most resident memory that this process has had. */
  peakMib: () => process.resourceUsage().maxRSS / 1024,
};
serve(functions);
