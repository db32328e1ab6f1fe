/**
 * One stream between two processes on loopback, beside client streaming of grpc-js. Both are
 * encrypted, send the same content, and compare every byte at the receiver.
 */
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, type Contender, measureCase, sideResult } from '../harness.ts';
import { memcpyFloor } from '../link/transport.ts';
import { NodeProcesses } from '../node-processes.ts';
import { atLeast, atMost, pairwise } from '../statistics.ts';
import type { StreamAnswer, StreamOrder } from './stream-host.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const HOST_PROGRAM = new URL('./stream-host.js', import.meta.url);
const GRPC = '@grpc/grpc-js 1.14.7';
/** The target is measured against the fastest of these. */
const GRPC_MESSAGES_BYTES = [64 * KIB, 256 * KIB, MIB];
/** The chunks of `fs.createReadStream`. */
const SMALL_WRITE_BYTES = 64 * KIB;
/** A stream this many times longer must not need more memory. */
const LONGER = 8;
const GROWTH_MIB_MAX = 32;

export const streamsBench: Bench = {
  name: 'streams',
  describe: 'the rate and the memory of node.streams, against client streaming of grpc-js',
  run: runStreamsBench,
};

/** A sending and a receiving process. */
class Pair extends NodeProcesses<StreamOrder, StreamAnswer> {
  /** Resolves with the rate in bytes per second. */
  async send(sizeBytes: number, writeBytes: number): Promise<number> {
    const { seconds } = await this.ask('host-0', { type: 'send', sizeBytes, writeBytes });
    const { checkedBytes } = await this.ask('host-1', { type: 'report' });
    assert(checkedBytes === sizeBytes, `${checkedBytes} of ${sizeBytes} bytes arrived`);
    return sizeBytes / seconds;
  }

  /** The peak resident memory of the sender and of the receiver. */
  async peaksMib(): Promise<readonly number[]> {
    const answers = await Promise.all(this.names.map((name) => this.ask(name, { type: 'report' })));
    return answers.map(({ peakBytes }) => peakBytes / MIB);
  }
}

async function runStreamsBench(options: BenchRunOptions): Promise<BenchDocument> {
  const [ours, theirs] = [new Pair(), new Pair()];
  const sizeBytes = options.quick ? 8 * MIB : 1024 * MIB;
  try {
    await ours.start(HOST_PROGRAM, 2);
    await theirs.start(HOST_PROGRAM, 2, ['grpc']);
    const rates = await measureRates(ours, theirs, sizeBytes, options);
    return benchDocument('streams', [...rates, ...(await measureMemory(ours, theirs, sizeBytes))]);
  } finally {
    await Promise.all([ours.stop(), theirs.stop()]);
  }
}

async function measureRates(
  ours: Pair,
  theirs: Pair,
  sizeBytes: number,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const contender = (name: string, pair: Pair, writeBytes: number): Contender => ({
    name: `${name}, writes of ${formatBytes(writeBytes)}`,
    run: () => pair.send(sizeBytes, writeBytes),
  });
  const floor = memcpyFloor(sizeBytes / 4);
  const measure = (writeBytes: number, messagesBytes: readonly number[]): Promise<BenchResult> =>
    measureCase({
      case: `one stream of ${formatBytes(sizeBytes)} in writes of ${formatBytes(writeBytes)}`,
      unit: 'bytes/s',
      higherIsBetter: true,
      ours: contender('dwcp', ours, writeBytes),
      peers: messagesBytes.map((bytes) => contender(GRPC, theirs, bytes)),
      floor,
      repetitions: quick ? 1 : 5,
      warmups: quick ? 0 : 1,
      targets: (_ours, peers) => [
        atLeast('ratio to grpc-js at its best', 2, Math.min(...peers.map((p) => p.ratio.median))),
      ],
      onProgress,
    });
  return [
    await measure(MIB, GRPC_MESSAGES_BYTES),
    await measure(SMALL_WRITE_BYTES, GRPC_MESSAGES_BYTES),
  ];
}

async function measureMemory(
  ours: Pair,
  theirs: Pair,
  sizeBytes: number,
): Promise<readonly BenchResult[]> {
  const [before, grpc] = [await ours.peaksMib(), await theirs.peaksMib()];
  await ours.send(LONGER * sizeBytes, MIB);
  const after = await ours.peaksMib();
  return ['sender', 'receiver'].map((side, at) => {
    const peaks = before.slice(at, at + 1);
    const peer = pairwise(GRPC, peaks, grpc.slice(at, at + 1));
    const growth = (after[at] ?? Number.NaN) - (before[at] ?? Number.NaN);
    const what = `MiB more after a stream of ${formatBytes(LONGER * sizeBytes)}`;
    return {
      ...sideResult(`peak resident memory of the ${side}`, 'MiB', false, peaks, [peer]),
      targets: [atMost(what, GROWTH_MIB_MAX, growth)],
    };
  });
}
