/** Turns the runs of the headline's matches into one result for each case. */
import { assert } from '../../src/util/assert.ts';
import type { BenchResult, PeerResult, Target } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { FIGURES, type FigureName } from './figures.ts';
import { describeLink } from './links.ts';
import { type Match, PEERS } from './match.ts';
import type { SideRuns } from './rounds.ts';

/** dwcp's default `--max-downtime`, and a tenth. */
const DOWNTIME_MS_MAX = 330;
/** A cost can be too small to measure, and then has no ratio. */
const FIGURE_MIN = 0.001;

/** The match that is furthest from its main target stands for the case. */
export function worstOf(results: readonly BenchResult[]): BenchResult {
  const shareOf = ({ targets: [main] }: BenchResult): number =>
    main === undefined ? 0 : main.measured / main.target;
  const [worst, ...others] = results.toSorted((one, other) => shareOf(other) - shareOf(one));
  assert(worst !== undefined, 'a case has a match');
  if (others.length === 0) return worst;
  return {
    ...worst,
    case: `${worst.case} (the worse of both)`,
    targets: [worst, ...others].flatMap(({ targets }) => targets),
    details: [...(worst.details ?? []), ...others],
  };
}

export function matchResult(
  name: string,
  match: Match,
  sides: readonly SideRuns[],
  qemuVersion: string,
): BenchResult {
  const ours = sides.find(({ key }) => key === 'dwcp');
  assert(ours !== undefined, `${name} was measured`);
  const peers = PEERS.flatMap((peer) => sides.filter(({ key }) => key === peer));
  const compare = (figure: FigureName, peer: SideRuns) => compared(figure, ours, peer, qemuVersion);
  const resultOf = (figure: FigureName, title: string = figure): BenchResult => {
    const comparisons = peers.flatMap((peer) => compare(figure, peer));
    const samples = samplesOf(figure, ours);
    return sideResult(`${name}: ${title}`, FIGURES[figure].unit, false, samples, comparisons);
  };
  const ratioTargets = match.limits.flatMap(({ figure, peer, ratioMax }) =>
    peers
      .filter(({ key }) => key === peer)
      .flatMap((side) => compare(figure, side))
      .map(({ ratio }) => atMost(`${figure} / ${peer}`, ratioMax, ratio.median)),
  );
  const figures = (Object.keys(FIGURES) as FigureName[]).filter(
    (figure) => figure !== 'time' && samplesOf(figure, ours).some((sample) => sample > 0),
  );
  const failures = peers
    .filter((peer) => peer.failures > 0)
    .map((peer) =>
      sideResult(`${name}: failed runs of ${peer.key}`, 'runs', false, [peer.failures]),
    );
  return {
    ...resultOf('time', `${match.work}; ${describeLink(match.link)}`),
    targets: [...ratioTargets, ...ownTargets(match, ours)],
    details: [...figures.map((figure) => resultOf(figure)), ...failures],
  };
}

function ownTargets({ forbidsThrottle }: Match, ours: SideRuns): Target[] {
  const most = (figure: FigureName): number => Math.max(0, ...samplesOf(figure, ours));
  return [
    atMost('longest downtime in ms', DOWNTIME_MS_MAX, most('downtime')),
    ...(forbidsThrottle ? [atMost('throttled ms', 0, most('throttled'))] : []),
    ...(ours.failures > 0 ? [atMost('failed runs', 0, ours.failures)] : []),
  ];
}

/** Empty if the peer has no such figure. Of a peer that was cut off, only that time is known. */
function compared(
  figure: FigureName,
  ours: SideRuns,
  peer: SideRuns,
  qemuVersion: string,
): PeerResult[] {
  const isUnfinished = peer.runs.length === 0;
  const name = `virsh migrate, ${peer.name} (QEMU ${qemuVersion})${isUnfinished ? ', unfinished' : ''}`;
  const known = isUnfinished && figure === 'time' ? [peer.withinMs ?? 0] : samplesOf(figure, peer);
  const theirs = known.map((sample) => Math.max(sample, FIGURE_MIN));
  const samples = samplesOf(figure, ours);
  if (theirs.length === 0 || samples.length === 0) return [];
  if (theirs.length === samples.length) return [pairwise(name, samples, theirs)];
  // The peer's only run stands against each of dwcp's.
  const repeated = samples.map(() => median(theirs));
  return [{ ...pairwise(name, samples, repeated), samples: theirs }];
}

function samplesOf(figure: FigureName, { runs }: SideRuns): number[] {
  return runs.flatMap((run) => FIGURES[figure].of(run) ?? []);
}
