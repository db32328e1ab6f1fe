/**
 * The calls of a program that embeds dwcp, between two processes on loopback, beside grpc-js. Both
 * are encrypted, carry the same content, and compare every byte that arrives.
 */
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import { tripsUs } from '../consensus/floor.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, type Contender, measureCase, sideResult } from '../harness.ts';
import { memcpyFloor } from '../link/transport.ts';
import { NodeProcesses } from '../node-processes.ts';
import { atMost, median, pairwise, quantile } from '../statistics.ts';
import type { HostAnswer, HostOrder } from './host.ts';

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

type Testbed = typeof FULL & {
  readonly ours: Pair;
  readonly grpc: Pair;
  readonly onProgress: BenchRunOptions['onProgress'];
};

export const embeddingBench: Bench = {
  name: 'embedding',
  describe: "an ask to another host's actor, and a stream to that host, against grpc-js",
  async run({ quick, onProgress }) {
    const [ours, grpc] = [new Pair(), new Pair()];
    const testbed = { ...(quick ? QUICK : FULL), ours, grpc, onProgress };
    try {
      await ours.start(HOST_PROGRAM, 2);
      await grpc.start(HOST_PROGRAM, 2, ['grpc']);
      const results: BenchResult[] = [];
      for (const bytes of testbed.payloadsBytes) results.push(await measureAsks(testbed, bytes));
      for (const bytes of testbed.writesBytes) results.push(await measureStream(testbed, bytes));
      return benchDocument('embedding', [...results, ...(await measureMemory(testbed))]);
    } finally {
      await Promise.all([ours.stop(), grpc.stop()]);
    }
  },
};

/** A calling and a serving process. */
class Pair extends NodeProcesses<HostOrder, HostAnswer> {
  /**
   * Resolves with the rate in bytes per second. Both heaps are collected first, as that of a
   * long-running program has been: Node 20 then collects again for about every 32 MiB of buffers.
   */
  async send(sizeBytes: number, writeBytes: number): Promise<number> {
    await this.#askBoth({ type: 'collectGarbage' });
    const { timesMs } = await this.ask('host-0', { type: 'send', sizeBytes, writeBytes });
    const { checkedBytes } = await this.ask('host-1', { type: 'report' });
    assert(checkedBytes === sizeBytes, `${checkedBytes} of ${sizeBytes} bytes arrived`);
    return (1000 * sizeBytes) / median(timesMs);
  }

  /** The peak resident memory of the sender and of the receiver. */
  async peaksMib(): Promise<readonly number[]> {
    return (await this.#askBoth({ type: 'report' })).map(({ peakBytes }) => peakBytes / MIB);
  }

  #askBoth(order: HostOrder): Promise<readonly HostAnswer[]> {
    return Promise.all(this.names.map((name) => this.ask(name, order)));
  }
}

/** One call at a time. */
async function measureAsks(testbed: Testbed, payloadBytes: number): Promise<BenchResult> {
  const { ours, grpc, asks, repetitions, warmups, onProgress } = testbed;
  const contender = (name: string, pair: Pair, p99sUs: number[]): Contender => ({
    name,
    run: async () => {
      const { timesMs } = await pair.ask('host-0', { type: 'ask', count: asks, payloadBytes });
      p99sUs.push(1000 * quantile(timesMs, 0.99));
      return 1000 * median(timesMs);
    },
  });
  const [ourP99s, theirP99s]: [number[], number[]] = [[], []];
  const fastestUs = Math.min(...(await tripsUs(payloadBytes)));
  const result = await measureCase({
    case: `ask, ${payloadBytes} bytes each way: median round trip`,
    unit: 'us',
    higherIsBetter: false,
    ours: contender('dwcp', ours, ourP99s),
    peers: [contender(GRPC, grpc, theirP99s)],
    floor: { name: 'the fastest round trip of plain TCP', value: fastestUs },
    repetitions,
    warmups,
    targets: (_ours, [peer]) => [atMost('ratio to grpc-js', 1, peer?.ratio.median ?? 0)],
    onProgress,
  });
  const tails = ourP99s.slice(warmups);
  const peer = pairwise(GRPC, tails, theirP99s.slice(warmups));
  return { ...result, details: [sideResult('99th percentile', 'us', false, tails, [peer])] };
}

function measureStream(testbed: Testbed, writeBytes: number): Promise<BenchResult> {
  const { ours, grpc, streamBytes, repetitions, warmups, onProgress } = testbed;
  return measureCase({
    case: `one stream of ${formatBytes(streamBytes)}, writes of ${formatBytes(writeBytes)}`,
    unit: 'bytes/s',
    higherIsBetter: true,
    ours: { name: 'dwcp', run: () => ours.send(streamBytes, writeBytes) },
    peers: [{ name: GRPC, run: () => grpc.send(streamBytes, writeBytes) }],
    floor: memcpyFloor(streamBytes / 4),
    repetitions,
    warmups,
    onProgress,
  });
}

async function measureMemory({ ours, grpc, streamBytes }: Testbed): Promise<BenchResult[]> {
  const [before, theirs] = [await ours.peaksMib(), await grpc.peaksMib()];
  const longBytes = LONG_STREAM_FACTOR * streamBytes;
  await ours.send(longBytes, MIB);
  const after = await ours.peaksMib();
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
