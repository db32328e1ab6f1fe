/** Turns the headline's migrations into one result for each case. */
import { assert } from '../../src/util/assert.ts';
import type { BenchResult, PeerResult, Target } from '../document.ts';
import { sideResult } from '../harness.ts';
import { totalCpuMs } from '../migration/process-meter.ts';
import type { VmMigration } from '../migration/qemu-run.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { keyOf, type Match } from './cases.ts';
import type { Measured } from './lab.ts';
import type { SideRuns } from './rounds.ts';
import { HOSTS, secondsPerGb, TIMELINE_PARTS } from './run-text.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const FIGURE_MIN = 0.001;
const GROWTH_MIB_PER_GIB_MAX = 10;

/** `furtherBytes` is how much larger the guest is than the small one. */
export function caseResult(
  of: { readonly name: string; readonly matches: readonly Match[] },
  measured: Measured,
  furtherBytes: number,
): BenchResult {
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

/** The peer's runs, or its only run, against each of dwcp's. */
function compared(name: string, ours: readonly number[], theirs: readonly number[]): PeerResult {
  if (theirs.length === ours.length) return pairwise(name, ours, theirs);
  const repeated = ours.map(() => median(theirs));
  return { ...pairwise(name, ours, repeated), samples: theirs };
}

/** A target for a figure of dwcp's that must not exceed the first peer's. */
function noMoreThanPeer(what: string, { ours, peers: [peer] }: BenchResult): Target[] {
  return peer ? [atMost(`${what}, at most that of ${peer.name}`, peer.median, ours.median)] : [];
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
  const peers = match.peers.flatMap((peer) => sides.filter(({ key }) => key === keyOf(peer)));
  const figure = (
    what: string,
    unit: string,
    of: (migration: VmMigration) => number,
  ): BenchResult => {
    const samples = ours.moves.map(of);
    const peerResults = peers.flatMap(({ name, moves }) => {
      // A cost can be too small to measure, and then has no ratio.
      const theirs = moves.map((migration) => Math.max(of(migration), FIGURE_MIN));
      return moves.length === 0 ? [] : [compared(name, samples, theirs)];
    });
    return sideResult(`${name}: ${what}`, unit, false, samples, peerResults);
  };
  const total = figure(match.work, 'ms', (migration) => migration.runningMs);
  const downtime = figure('downtime', 'ms', (migration) => migration.downtimeMs);
  const lost = figure('work lost', 'ms', (migration) => migration.work?.lostMs ?? 0);
  const unfinished = peers
    .filter(({ moves }) => moves.length === 0)
    .map(({ name, withinMs = 0 }) =>
      compared(`${name}, unfinished`, total.ours.samples, [withinMs]),
    );
  const throttled = ours.moves.filter(({ throttle }) => throttle !== null);
  const growth = growthOf(ours, small, furtherBytes);
  const targets: Target[] = [
    ...total.peers
      .slice(0, 1)
      .map(({ name, ratio }) => atMost(`time / that of ${name}`, match.ratioMax, ratio.median)),
    ...(match.downtimeMsMax === undefined
      ? noMoreThanPeer('downtime in ms', downtime)
      : [atMost('downtime in ms', match.downtimeMsMax, downtime.ours.median)]),
    ...(match.spares === 'work' ? noMoreThanPeer('work lost in ms', lost) : []),
    ...(match.spares === 'throttle' ? [atMost('throttled migrations', 0, throttled.length)] : []),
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
    ...(ours.moves.some(({ work }) => work !== undefined) ? [lost] : []),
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
    ...(throttled.length > 0
      ? [
          alone(
            'throttled',
            'ms',
            ours.moves.map(({ throttle }) => throttle?.ms ?? 0),
          ),
        ]
      : []),
    ...growth.map((mib) => alone("an agent's private memory per further GiB", 'MiB', [mib])),
    ...peers
      .filter(({ failures }) => failures > 0)
      .map((peer) => alone(`failed migrations of ${peer.name}`, 'migrations', [peer.failures])),
  ];
  return { ...total, peers: [...total.peers, ...unfinished], targets, details };
}

/** Uses the first round, which follows the small VM on the same agents. Empty without that VM. */
function growthOf(ours: SideRuns, small: readonly SideRuns[], furtherBytes: number): number[] {
  const before = small.find(({ key }) => key === ours.key)?.moves[0];
  const after = ours.moves[0];
  if (before === undefined || after === undefined) return [];
  return [(after.agentBytes - before.agentBytes) / MIB / (furtherBytes / GIB)];
}
