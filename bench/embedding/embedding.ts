/**
 * The calls of a program that embeds dwcp, between two processes on loopback, beside grpc-js. Both
 * are encrypted, carry the same content, and compare every byte that arrives.
 */

import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { Child } from '../child.ts';
import { tripsUs } from '../consensus/floor.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import {
  benchDocument,
  formatFigure,
  measureCase,
  resultOf,
  runInTurns,
  sideResult,
} from '../harness.ts';
import { memcpyFloor } from '../link/transport.ts';
import { withHosts } from '../node-processes.ts';
import { atMost, median, pairwise, quantile } from '../statistics.ts';
import type { Host } from './host.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const HOST_PROGRAM = new URL('./host.js', import.meta.url);
const GRPC = '@grpc/grpc-js 1.14.7, without retries and channelz';
const FULL = {
  // The last is larger than the smallest window of a link, so it depends on the window's growth.
  payloadsBytes: [64, KIB, 8 * KIB, 64 * KIB],
  asks: 1000,
  writesBytes: [64 * KIB, 256 * KIB, MIB],
  streamBytes: 1024 * MIB,
  repetitions: 7,
  warmups: 3,
};
const QUICK: typeof FULL = {
  payloadsBytes: [64],
  asks: 100,
  writesBytes: [MIB],
  streamBytes: 8 * MIB,
  repetitions: 2,
  warmups: 0,
};
/** A stream this many times longer must not need more memory. */
const LONG_STREAM_FACTOR = 8;
const GROWTH_MIB_MAX = 32;

/** The calling and the serving process. */
type Pair = readonly [Child<Host>, Child<Host>];

type Testbed = typeof FULL & {
  readonly ours: Pair;
  readonly grpc: Pair;
  readonly onProgress: BenchRunOptions['onProgress'];
};

export const embeddingBench: Bench = {
  name: 'embedding',
  describe: "an ask to another host's actor, and a stream to that host, against grpc-js",
  async run({ quick, onProgress }) {
    const results = await withPair(false, (ours) =>
      withPair(true, (grpc) => measureAll({ ...(quick ? QUICK : FULL), ours, grpc, onProgress })),
    );
    return benchDocument('embedding', results);
  },
};

function withPair<T>(isGrpc: boolean, work: (pair: Pair) => Promise<T>): Promise<T> {
  return withHosts<Host, T>(HOST_PROGRAM, 2, { isGrpc }, async (hosts) => {
    // The first answer shows that a host listens.
    await peaksMib(hosts as Pair);
    return work(hosts as Pair);
  });
}

async function measureAll(testbed: Testbed): Promise<readonly BenchResult[]> {
  const results: BenchResult[] = [];
  for (const bytes of testbed.payloadsBytes) results.push(await measureAsks(testbed, bytes));
  for (const bytes of testbed.writesBytes) results.push(await measureStream(testbed, bytes));
  return [...results, ...(await measureMemory(testbed))];
}

/**
 * Resolves with the rate in bytes per second. Both heaps are collected first, as that of a
 * long-running program has been: Node 20 then collects again for about every 32 MiB of buffers.
 */
async function send([from, to]: Pair, sizeBytes: number, writeBytes: number): Promise<number> {
  await Promise.all([from.call('collectGarbage'), to.call('collectGarbage')]);
  const tookMs = await from.call('send', sizeBytes, writeBytes);
  const checkedBytes = await to.call('checkedBytes');
  assert(checkedBytes === sizeBytes, `${checkedBytes} of ${sizeBytes} bytes arrived`);
  return (1000 * sizeBytes) / tookMs;
}

function peaksMib(pair: Pair): Promise<readonly number[]> {
  return Promise.all(pair.map((host) => host.call('peakMib')));
}

/** One call at a time. */
async function measureAsks(testbed: Testbed, payloadBytes: number): Promise<BenchResult> {
  const contender = (name: string, [from]: Pair) => ({
    name,
    run: () => from.call('ask', testbed.asks, payloadBytes),
  });
  const medianUs = (timesMs: number[]): number => 1000 * median(timesMs);
  const tailUs = (timesMs: number[]): number => 1000 * quantile(timesMs, 0.99);
  const fastestUs = Math.min(...(await tripsUs(payloadBytes)));
  const floor = { name: 'the fastest round trip of plain TCP', value: fastestUs };
  const name = `ask, ${payloadBytes} bytes each way: median round trip`;
  const contenders = [contender('dwcp', testbed.ours), contender(GRPC, testbed.grpc)];
  const runs = await runInTurns(
    name,
    contenders,
    testbed,
    (run) => `${formatFigure(medianUs(run))} us`,
  );
  const result = resultOf(name, 'us', false, runs, medianUs, floor);
  return {
    ...result,
    targets: [atMost('ratio to grpc-js', 1, result.peers[0]?.ratio.median ?? 0)],
    details: [resultOf('99th percentile', 'us', false, runs, tailUs)],
  };
}

function measureStream(testbed: Testbed, writeBytes: number): Promise<BenchResult> {
  const { ours, grpc, streamBytes, repetitions, warmups, onProgress } = testbed;
  return measureCase({
    case: `one stream of ${formatBytes(streamBytes)}, writes of ${formatBytes(writeBytes)}`,
    unit: 'bytes/s',
    higherIsBetter: true,
    ours: { name: 'dwcp', run: () => send(ours, streamBytes, writeBytes) },
    peers: [{ name: GRPC, run: () => send(grpc, streamBytes, writeBytes) }],
    floor: memcpyFloor(streamBytes / 4),
    repetitions,
    warmups,
    onProgress,
  });
}

async function measureMemory({ ours, grpc, streamBytes }: Testbed): Promise<BenchResult[]> {
  const [before, theirs] = [await peaksMib(ours), await peaksMib(grpc)];
  const longBytes = LONG_STREAM_FACTOR * streamBytes;
  await send(ours, longBytes, MIB);
  const after = await peaksMib(ours);
  return ['sender', 'receiver'].map((side, at) => {
    const peaks = before.slice(at, at + 1);
    const peer = pairwise(GRPC, peaks, theirs.slice(at, at + 1));
    const growth = (after[at] ?? Number.NaN) - (before[at] ?? Number.NaN);
    const what = `MiB more after a stream of ${formatBytes(longBytes)}`;
    return {
      ...sideResult(`peak resident memory of the ${side}`, 'MiB', false, peaks, [peer]),
      targets: [atMost(what, GROWTH_MIB_MAX, growth)],
    };
  });
}
