/**
 * One stream between two processes on loopback, beside client streaming of grpc-js. Both are
 * encrypted, send the same content, and compare every byte at the receiver.
 *
 * The state of V8's heap matters. After a full garbage collection, V8 runs another for about every
 * 32 MiB of new buffers, unless the heap is under 8 MB, as that of a bare gRPC program is. So the
 * first cases use new processes, and the last one measures a long-running host agent.
 */
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type {
  Bench,
  BenchDocument,
  BenchResult,
  BenchRunOptions,
  PeerResult,
} from '../document.ts';
import { benchDocument, type Contender, measureCase, sideResult } from '../harness.ts';
import { memcpyFloor } from '../link/transport.ts';
import { NodeProcesses } from '../node-processes.ts';
import { atLeast, atMost, pairwise } from '../statistics.ts';
import type { Program, StreamAnswer, StreamOrder } from './stream-host.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const HOST_PROGRAM = new URL('./stream-host.js', import.meta.url);
const GRPC = '@grpc/grpc-js 1.14.7';
/** The target is measured against the fastest of these. */
const GRPC_MESSAGES_BYTES = [64 * KIB, 256 * KIB, MIB];
/** The chunks of `fs.createReadStream`. */
const SMALL_WRITE_BYTES = 64 * KIB;
const MEDIUM_WRITE_BYTES = 256 * KIB;
/** A stream this many times longer must not need more memory. */
const LONG_STREAM_FACTOR = 8;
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

  askBoth(order: StreamOrder): Promise<readonly StreamAnswer[]> {
    return Promise.all(this.names.map((name) => this.ask(name, order)));
  }

  /** The peak resident memory of the sender and of the receiver. */
  async peaksMib(): Promise<readonly number[]> {
    return (await this.askBoth({ type: 'report' })).map(({ peakBytes }) => peakBytes / MIB);
  }
}

/** One case, with processes of its own. */
class StreamsCase {
  readonly #options: BenchRunOptions;
  readonly #sizeBytes: number;
  readonly #pairs: Pair[] = [];

  constructor(options: BenchRunOptions) {
    this.#options = options;
    this.#sizeBytes = options.quick ? 8 * MIB : 1024 * MIB;
  }

  async inNewProcesses(writeBytes: number): Promise<readonly BenchResult[]> {
    const [ours, grpc] = [await this.#start('dwcp'), await this.#start('grpc')];
    const rate = await this.#measure(
      `new processes, writes of ${formatBytes(writeBytes)}`,
      { name: 'dwcp', run: () => ours.send(this.#sizeBytes, writeBytes) },
      GRPC_MESSAGES_BYTES.map((bytes) => ({
        name: `${GRPC}, messages of ${formatBytes(bytes)}`,
        run: () => grpc.send(this.#sizeBytes, bytes),
      })),
      ['ratio to grpc-js at its best', (peers) => peers],
    );
    return writeBytes === MIB ? [rate, ...(await this.#measureMemory(ours, grpc))] : [rate];
  }

  async afterGarbageCollection(): Promise<readonly BenchResult[]> {
    const contender = async (name: string, program: Program): Promise<Contender> => {
      const pair = await this.#start(program);
      const run = async (): Promise<number> => {
        await pair.askBoth({ type: 'collectGarbage' });
        return pair.send(this.#sizeBytes, MEDIUM_WRITE_BYTES);
      };
      return { name, run };
    };
    const rate = await this.#measure(
      `after a full garbage collection, writes of ${formatBytes(MEDIUM_WRITE_BYTES)}`,
      await contender('dwcp', 'dwcp'),
      [
        await contender(`${GRPC} in a program with an idle dwcp node`, 'grpc beside a node'),
        await contender(`${GRPC} in a bare program`, 'grpc'),
      ],
      ['ratio to grpc-js in the same kind of program', (peers) => peers.slice(0, 1)],
    );
    return [rate];
  }

  async stop(): Promise<void> {
    await Promise.all(this.#pairs.map((pair) => pair.stop()));
  }

  async #start(program: Program): Promise<Pair> {
    const pair = new Pair();
    this.#pairs.push(pair);
    await pair.start(HOST_PROGRAM, 2, [program]);
    return pair;
  }

  #measure(
    name: string,
    ours: Contender,
    peers: readonly Contender[],
    [target, rivalsAmong]: [string, (peers: readonly PeerResult[]) => readonly PeerResult[]],
  ): Promise<BenchResult> {
    const { quick, onProgress } = this.#options;
    return measureCase({
      case: `one stream of ${formatBytes(this.#sizeBytes)}, ${name}`,
      unit: 'bytes/s',
      higherIsBetter: true,
      ours,
      peers,
      floor: memcpyFloor(this.#sizeBytes / 4),
      repetitions: quick ? 1 : 5,
      warmups: quick ? 0 : 1,
      targets: (_ours, results) => [
        atLeast(target, 2, Math.min(...rivalsAmong(results).map(({ ratio }) => ratio.median))),
      ],
      onProgress,
    });
  }

  async #measureMemory(ours: Pair, theirs: Pair): Promise<readonly BenchResult[]> {
    const [before, grpc] = [await ours.peaksMib(), await theirs.peaksMib()];
    await ours.send(LONG_STREAM_FACTOR * this.#sizeBytes, MIB);
    const after = await ours.peaksMib();
    return ['sender', 'receiver'].map((side, at) => {
      const peaks = before.slice(at, at + 1);
      const peer = pairwise(GRPC, peaks, grpc.slice(at, at + 1));
      const growth = (after[at] ?? Number.NaN) - (before[at] ?? Number.NaN);
      const what = `MiB more after a stream of ${formatBytes(LONG_STREAM_FACTOR * this.#sizeBytes)}`;
      return {
        ...sideResult(`peak resident memory of the ${side}`, 'MiB', false, peaks, [peer]),
        targets: [atMost(what, GROWTH_MIB_MAX, growth)],
      };
    });
  }
}

const CASES: readonly ((each: StreamsCase) => Promise<readonly BenchResult[]>)[] = [
  (each) => each.inNewProcesses(MIB),
  (each) => each.inNewProcesses(SMALL_WRITE_BYTES),
  (each) => each.afterGarbageCollection(),
];

async function runStreamsBench(options: BenchRunOptions): Promise<BenchDocument> {
  const results: BenchResult[] = [];
  for (const measure of CASES) {
    const each = new StreamsCase(options);
    results.push(...(await measure(each).finally(() => each.stop())));
  }
  return benchDocument('streams', results);
}
