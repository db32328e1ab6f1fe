/** Turns the headline's migrations into one result for each case. */
import { assert } from '../../src/util/assert.ts';
import type { BenchResult, Target } from '../document.ts';
import { sideResult } from '../harness.ts';
import { totalCpuMs } from '../migration/process-meter.ts';
import type { VmMigration } from '../migration/qemu-run.ts';
import { atMost, pairwise } from '../statistics.ts';
import { type Case, keyOf, type Match } from './cases.ts';
import type { Measured } from './lab.ts';
import type { SideRuns } from './rounds.ts';
import { HOSTS, secondsPerGb, TIMELINE_PARTS } from './run-text.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const FIGURE_MIN = 0.001;
const GROWTH_MIB_PER_GIB_MAX = 10;

/** `furtherBytes` is how much larger the guest is than the small one. */
export function caseResult(of: Case, measured: Measured, furtherBytes: number): BenchResult {
  const results = of.matches.map((match) => matchResult(of.name, match, measured, furtherBytes));
  const [worst, ...others] = results.toSorted((one, other) => ratioOf(other) - ratioOf(one));
  assert(worst !== undefined, 'a case has a match');
  if (others.length === 0) return worst;
  return {
    ...worst,
    case: `${worst.case} (the worse of both)`,
    targets: [worst, ...others].flatMap(({ targets }) => targets),
    details: [...(worst.details ?? []), ...others],
  };
}

/** `ratiosMax` limits the time against each peer, or is null. Downtime counts against the first. */
export function targetsAgainstPeers(
  total: BenchResult,
  downtime: BenchResult,
  ratiosMax: readonly (number | null)[],
): Target[] {
  return [
    ...total.peers.flatMap(({ name, ratio }, index) => {
      const ratioMax = ratiosMax[index] ?? null;
      return ratioMax === null ? [] : [atMost(`time / that of ${name}`, ratioMax, ratio.median)];
    }),
    ...downtime.peers
      .slice(0, 1)
      .map((peer) =>
        atMost(`downtime in ms, at most that of ${peer.name}`, peer.median, downtime.ours.median),
      ),
  ];
}

function ratioOf({ peers }: BenchResult): number {
  return peers[0]?.ratio.median ?? 0;
}

function matchResult(
  name: string,
  match: Match,
  { sides, small }: Measured,
  furtherBytes: number,
): BenchResult {
  const ours = sides.find(({ key }) => key === keyOf(match.ours));
  assert(ours !== undefined, `${name} was measured`);
  const peers = match.peers.flatMap(({ peer, ratioMax }) =>
    sides.filter(({ key }) => key === keyOf(peer)).map((runs) => ({ ...runs, ratioMax })),
  );
  const figure = (
    what: string,
    unit: string,
    of: (migration: VmMigration) => number,
  ): BenchResult => {
    const samples = ours.moves.map(of);
    // A cost can be too small to measure, and then has no ratio.
    const peerResults = peers.map((peer) =>
      pairwise(
        peer.name,
        samples,
        peer.moves.map((migration) => Math.max(of(migration), FIGURE_MIN)),
      ),
    );
    return sideResult(`${name}: ${what}`, unit, false, samples, peerResults);
  };
  const total = figure(match.work, 'ms', (migration) => migration.runningMs);
  const downtime = figure('downtime', 'ms', (migration) => migration.downtimeMs);
  const growth = growthOf(ours, small, furtherBytes);
  const targets: Target[] = [
    ...targetsAgainstPeers(
      total,
      downtime,
      peers.map(({ ratioMax }) => ratioMax),
    ),
    ...growth.map((mib) => ({
      ...atMost(
        `MiB of private memory per further GiB (${ours.name})`,
        GROWTH_MIB_PER_GIB_MAX,
        mib,
      ),
      met: mib < GROWTH_MIB_PER_GIB_MAX,
    })),
    ...(ours.failures === 0 ? [] : [atMost(`failed migrations (${ours.name})`, 0, ours.failures)]),
  ];
  const alone = (what: string, unit: string, samples: readonly number[]): BenchResult =>
    sideResult(`${name}: ${what}`, unit, false, samples);
  const details = [
    downtime,
    figure(
      "time until the source has ended, with dwcp's comparison",
      'ms',
      (migration) => migration.wholeMs,
    ),
    figure('processor time, guest included', 'ms', (migration) => totalCpuMs(migration.cpuMs)),
    figure('sent', 'bytes', (migration) => migration.wireBytes),
    ...TIMELINE_PARTS.map(([key, part]) =>
      figure(`timeline, ${part}`, 'ms', (migration) => migration.timeline[key]),
    ),
    ...HOSTS.flatMap((host) => [
      figure(`processor time of the ${host}`, 's/GB', (migration) =>
        secondsPerGb(migration.loads[host], migration),
      ),
      figure(`processor time of the ${host}'s busiest thread`, 's/GB', (migration) =>
        secondsPerGb(migration.loads[host].busiestThread, migration),
      ),
    ]),
    ...(ours.moves.some((migration) => migration.indexedBytes > 0)
      ? [
          alone(
            'read from storage by the source',
            'bytes',
            ours.moves.map((migration) => migration.indexedBytes),
          ),
          alone(
            'read from storage by the destination',
            'bytes',
            ours.moves.map((migration) => migration.referencedBytes),
          ),
        ]
      : []),
    alone(
      "an agent's private memory",
      'bytes',
      ours.moves.map((migration) => migration.agentBytes),
    ),
    ...growth.map((mib) => alone("an agent's private memory per further GiB", 'MiB', [mib])),
    ...peers
      .filter(({ failures }) => failures > 0)
      .map((peer) => alone(`failed migrations of ${peer.name}`, 'migrations', [peer.failures])),
  ];
  return { ...total, targets, details };
}

/** Uses the first round, which follows the small VM on the same agents. Empty without that VM. */
function growthOf(ours: SideRuns, small: readonly SideRuns[], furtherBytes: number): number[] {
  const before = small.find(({ key }) => key === ours.key)?.moves[0];
  const after = ours.moves[0];
  if (before === undefined || after === undefined) return [];
  return [(after.agentBytes - before.agentBytes) / MIB / (furtherBytes / GIB)];
}
