/**
 * The round trip of an `ask` between two processes on loopback, beside a unary call of grpc-js.
 * Both use mutual TLS and the same protobuf type, and make one call at a time.
 */
import { tripsUs } from '../consensus/floor.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, type Contender, measureCase, sideResult } from '../harness.ts';
import { NodeProcesses } from '../node-processes.ts';
import { atMost, pairwise } from '../statistics.ts';
import type { AskAnswer, AskOrder } from './ask-host.ts';

type Hosts = NodeProcesses<AskOrder, AskAnswer>;

const HOST_PROGRAM = new URL('./ask-host.js', import.meta.url);
const GRPC = '@grpc/grpc-js 1.14.7, unary, without retries and channelz';
/** The last is larger than the smallest window of a link, so it depends on the window's growth. */
const PAYLOADS_BYTES = [64, 1024, 8 * 1024, 64 * 1024];

export const askBench: Bench = {
  name: 'ask',
  describe: "the round trip of an ask to another host's actor, against a unary call of grpc-js",
  run: runAskBench,
};

async function runAskBench(options: BenchRunOptions): Promise<BenchDocument> {
  const [ours, theirs]: [Hosts, Hosts] = [new NodeProcesses(), new NodeProcesses()];
  try {
    await ours.start(HOST_PROGRAM, 2);
    await theirs.start(HOST_PROGRAM, 2, ['grpc']);
    const results: BenchResult[] = [];
    for (const payloadBytes of options.quick ? PAYLOADS_BYTES.slice(0, 1) : PAYLOADS_BYTES) {
      results.push(await measureSize(ours, theirs, payloadBytes, options));
    }
    return benchDocument('ask', results);
  } finally {
    await Promise.all([ours.stop(), theirs.stop()]);
  }
}

async function measureSize(
  ours: Hosts,
  theirs: Hosts,
  payloadBytes: number,
  { quick, onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const [calls, repetitions, warmups] = quick ? [100, 2, 0] : [1000, 7, 3];
  const contender = (name: string, hosts: Hosts, p99sUs: number[]): Contender => ({
    name,
    run: async () => {
      const { medianUs, p99Us } = await hosts.ask('host-0', { calls, payloadBytes });
      p99sUs.push(p99Us);
      return medianUs;
    },
  });
  const [ourP99s, theirP99s]: [number[], number[]] = [[], []];
  const fastestUs = Math.min(...(await tripsUs(payloadBytes)));
  const result = await measureCase({
    case: `median round trip, ${payloadBytes} bytes each way`,
    unit: 'us',
    higherIsBetter: false,
    ours: contender('dwcp', ours, ourP99s),
    peers: [contender(GRPC, theirs, theirP99s)],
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
