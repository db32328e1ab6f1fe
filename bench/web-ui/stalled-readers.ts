/**
 * Measures what stalled clients, which open the web UI's event stream and never read it, cost the
 * agent and its migrations.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { FEED_CLIENTS_MAX } from '../../src/agent/web-ui/live-feed.ts';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { anonymousBytes } from '../endurance/growth.ts';
import { measureCase, sideResult } from '../harness.ts';
import { atMost, pairwise } from '../statistics.ts';
import { SELDOM, until } from '../until.ts';
import { type Testbed, withTestbed } from './testbed.ts';

const MIB = 2 ** 20;
/**
 * The sockets count as full after this many consecutive polls in which their send queues did not
 * grow.
 */
const FULL_AFTER_POLLS = 10;

/** Each run has a new agent, because a heap that has grown would hide the next run's cost. */
export async function memoryCase({ quick, onProgress }: BenchRunOptions): Promise<BenchResult> {
  const before: number[] = [];
  const peaks: number[] = [];
  for (let run = 1; run <= (quick ? 1 : 3); run += 1) {
    onProgress(`memory: run ${run} fills the sockets of ${FEED_CLIENTS_MAX} readers`);
    await withTestbed(async (testbed) => {
      before.push(anonymousBytes(testbed.pid) / MIB);
      peaks.push((await withStalledReaders(testbed, (port) => peakUntilFull(testbed, port))) / MIB);
    });
  }
  const growth = Math.max(...peaks.map((peak, run) => peak - (before[run] ?? 0)));
  const name = `peak memory of the agent under ${FEED_CLIENTS_MAX} deaf readers, made-up crowd`;
  return {
    ...sideResult(name, 'MiB', false, peaks, [pairwise('no reader', peaks, before)]),
    targets: [atMost('MiB more, in the worst run', 16, growth)],
  };
}

/** The sockets are not full in this case, so the agent keeps writing to every client. */
export function delayCase(
  testbed: Testbed,
  { quick, onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  return measureCase({
    case: `a real guest moves there and back under ${FEED_CLIENTS_MAX} deaf readers, made-up crowd`,
    unit: 'ms',
    higherIsBetter: false,
    ours: { name: 'deaf readers', run: () => withStalledReaders(testbed, testbed.roundTrip) },
    peers: [{ name: 'no reader', run: testbed.roundTrip }],
    floor: null,
    repetitions: quick ? 3 : 15,
    warmups: 1,
    targets: (_, peers) =>
      peers.map(({ ratio }) => atMost('by the time with no reader', 1.05, ratio.median)),
    onProgress,
  });
}

async function withStalledReaders<T>(
  testbed: Testbed,
  work: (port: number) => Promise<T>,
): Promise<T> {
  const { origin, port, hash } = await testbed.link();
  const login = await fetch(`${origin}/login`, { method: 'POST', body: hash.slice('#t='.length) });
  const [cookie = ''] = login.headers.get('set-cookie')?.split(';') ?? [];
  const readers: IncomingMessage[] = [];
  try {
    while (readers.length < FEED_CLIENTS_MAX) {
      const request = get(`${origin}/events`, { headers: { cookie }, agent: false });
      const [reader] = (await once(request, 'response')) as [IncomingMessage];
      readers.push(reader);
      assert(reader.statusCode === 200, 'the agent takes every reader');
    }
    return await work(Number(port));
  } finally {
    for (const reader of readers) reader.destroy();
  }
}

/** The kernel buffers megabytes for each socket before the agent has to buffer anything itself. */
async function peakUntilFull(testbed: Testbed, port: number): Promise<number> {
  const queued: number[] = [];
  let peakBytes = 0;
  await until(
    async () => {
      testbed.bumpEpochs();
      peakBytes = Math.max(peakBytes, anonymousBytes(testbed.pid));
      queued.push(queuedBytes(port));
      return queued.at(-1) !== 0 && queued.at(-1) === queued.at(-FULL_AFTER_POLLS);
    },
    'full sockets',
    SELDOM,
  );
  return peakBytes;
}

/** The sum of `tx_queue` over the sockets of a local port. */
function queuedBytes(port: number): number {
  const sockets = readFileSync('/proc/net/tcp', 'utf8').matchAll(/: \w+:(\w+) \S+ \w+ (\w+):/g);
  return [...sockets]
    .filter(([, local]) => Number(`0x${local}`) === port)
    .reduce((sum, [, , queue]) => sum + Number(`0x${queue}`), 0);
}
