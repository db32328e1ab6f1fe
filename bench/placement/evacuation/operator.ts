/** The part of `bench evacuate` that runs on host a: starts the agents and the guests, and measures. */
import { startDemoCluster } from '../../../src/lab/cluster.ts';
import { withCleanUp } from '../../../src/lab/interruption.ts';
import { sum } from '../../../src/protocols/placement/schedule/fair-shares.ts';
import { formatRate } from '../../../src/util/units.ts';
import { clientOf, linked } from '../../cluster.ts';
import type { BenchResult } from '../../document.ts';
import { measureCase } from '../../harness.ts';
import { atMost } from '../../statistics.ts';
import { DESTINATIONS, Evacuations } from './evacuations.ts';
import type { Star } from './star.ts';

export interface EvacuationSetup {
  readonly star: Star;
  /** The rate of each link, headers included. */
  readonly bytesPerSec: number;
  readonly roundTripMs: number;
  readonly guests: number;
  readonly smallestBytes: number;
  readonly repetitions: number;
}

/** A line of progress, or the results. */
export type Report = string | readonly BenchResult[];

const MIB = 2 ** 20;
const ZERO_SHARE = 0.25;
const DOWNTIME_MS = 300;

const evacuationSetup: EvacuationSetup = JSON.parse(process.argv[2] ?? '');
const { star, bytesPerSec } = evacuationSetup;
const idle = { pattern: 'idle', dirtyBytesPerSec: 0 };
const patterns = [
  idle,
  { pattern: 'scattered', dirtyBytesPerSec: Math.round(bytesPerSec * 0.15) },
  { pattern: 'hot-set', dirtyBytesPerSec: Math.round(bytesPerSec * 0.5), workingSetBytes: MIB },
];
const guests = Array.from({ length: evacuationSetup.guests }, (_, at) => {
  const memoryBytes = Math.round((evacuationSetup.smallestBytes / MIB) * (1 + at / 6)) * MIB;
  return { memoryBytes, zeroShare: ZERO_SHARE, ...(patterns[at % patterns.length] ?? idle) };
});
const report = (message: Report): void => void process.send?.(message);

const cluster = await startDemoCluster({
  hosts: star.addresses,
  prefix: (host) => star.enter[host] ?? [],
  settings: {
    group: { electionMs: 1000 },
    link: { mode: 'datacenter' },
    migrations: { concurrent: 2 * guests.length },
  },
  settingsOf: (_, site) => ({ labels: { site } }),
});

await withCleanUp(cluster.stop, async () => {
  await linked(cluster);
  for (const [at, { pattern, ...guest }] of guests.entries()) {
    await clientOf(cluster, 'a').startGuest('memory', `${pattern}.${at}`, guest);
  }
  const runs = new Evacuations(cluster, bytesPerSec);
  report('warm-up: the first move of each guest');
  await runs.warmUp();
  const makespan = await measureMakespan(runs);
  report([makespan, ...runs.estimates.results(patterns.map(({ pattern }) => pattern))]);
});

function measureMakespan(runs: Evacuations): Promise<BenchResult> {
  const filledBytes = sum(guests.map(({ memoryBytes }) => memoryBytes)) * (1 - ZERO_SHARE);
  const bound = filledBytes / (DESTINATIONS.length * bytesPerSec);
  return measureCase({
    case: `${guests.length} guests over two links of ${formatRate(bytesPerSec)}, ${evacuationSetup.roundTripMs} ms: makespan`,
    unit: 's',
    higherIsBetter: false,
    ours: { name: 'plan', run: () => runs.byPlan() },
    peers: [
      { name: 'all at once', run: () => runs.allAtOnce() },
      { name: 'one after the other', run: () => runs.oneByOne() },
    ],
    floor: { name: 'memory that is not zero, once, over both links', value: bound },
    repetitions: evacuationSetup.repetitions,
    warmups: 0,
    targets: (ours, peers) => [
      atMost('ratio to the lower bound', 1.3, ours.median / bound),
      ...peers.map(({ name, ratio }) => atMost(`ratio to ${name}`, 1, ratio.median)),
      atMost('longest downtime, ms', DOWNTIME_MS, Math.max(...runs.downtimesMs)),
    ],
    onProgress: report,
  });
}
