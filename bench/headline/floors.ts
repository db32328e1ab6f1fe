/** The floors of the headline's cases, and how far dwcp is above them. */
import type { BenchResult, Floor } from '../document.ts';
import { verdicts } from '../harness.ts';
import type { FloorCost } from '../migration/floor-run.ts';
import { pairwise, summarize } from '../statistics.ts';
import { type FloorFigure, type FloorSide, hasSharedRam, keyOf, type Ours } from './cases.ts';
import type { SideRuns } from './rounds.ts';

export const FLOOR_CHOICES = ['on', 'off', 'itemised'] as const;
export type FloorChoice = (typeof FLOOR_CHOICES)[number];

const TITLES: Readonly<Record<FloorCost, string>> = {
  compression: 'zstd',
  hash: 'a keyed hash of each page',
  encryption: 'AES-GCM',
  guest: 'the running guest',
  start: "the destination QEMU's start",
  switchover: 'the durable switchover',
};

/** Each adds a cost to the one before, and the last is the floor. Empty if the side has none. */
export function floorsOf(ours: Ours, choice: FloorChoice): readonly FloorSide[] {
  const { name: _, isHeld, ...setting } = ours;
  const bounds = boundedFigures(ours);
  if (choice === 'off' || isHeld || bounds.length === 0) return [];
  // Compression is no step, because a slow link takes longer without it.
  const first: readonly FloorCost[] = ours.link?.limitedBy === 'shaper' ? ['compression'] : [];
  const encryption = ours.encryption === 'on' ? (['encryption'] as const) : [];
  const added: readonly FloorCost[] = ['hash', ...encryption, 'guest', 'start', 'switchover'];
  const copy = ['copy of a paused VM', ...first.map((cost) => TITLES[cost])].join(' with ');
  const steps = [copy, ...added.map((cost) => `+ ${TITLES[cost]}`)].map((step, count) => ({
    ...setting,
    name: count === added.length ? 'floor' : `floor, ${step}`,
    step,
    costs: [...first, ...added.slice(0, count)],
    bounds,
  }));
  return choice === 'itemised' && bounds.includes('runningMs') ? steps : steps.slice(-1);
}

/**
 * The floor reads no page from storage, so it does not bound a server's time. It bounds a server's
 * downtime where it has a faster link than dwcp, which obeys a bandwidth limit.
 */
function boundedFigures(ours: Ours): readonly FloorFigure[] {
  if (hasSharedRam(ours)) return ['runningMs', 'downtimeMs'];
  if (ours.guest === 'private') return ['runningMs'];
  return ours.link?.limitedBy === 'max-bandwidth' ? ['downtimeMs'] : [];
}

/** Null unless a floor of that figure ran. */
export function floorOf(
  figure: FloorFigure,
  of: Ours,
  ours: SideRuns,
  sides: readonly SideRuns[],
): Floor | null {
  const samplesOf = ({ moves: migrations }: SideRuns) => migrations.map((each) => each[figure]);
  // The earlier steps keep the VM paused for their comparison, so they have no real downtime.
  const steps = floorsOf(of, figure === 'runningMs' ? 'itemised' : 'on')
    .filter(({ bounds }) => bounds.includes(figure))
    .flatMap((floor) =>
      sides
        .filter(({ key }) => key === keyOf(floor))
        .map((runs) => ({ name: floor.step, ...summarize(samplesOf(runs)) })),
    );
  const whole = steps.at(-1);
  if (whole === undefined) return null;
  const { samples, median, min, max } = whole;
  const { ratio } = pairwise('floor', samplesOf(ours), samples);
  const measured = { samples, median, min, max, ratio, ...(steps.length > 1 && { steps }) };
  return { name: 'the unavoidable work', value: median, measured };
}

/** A missed target stays missed, however near the floor it is. */
export function verdictsWithFloor(result: BenchResult): string[] {
  const lines = verdicts([result]);
  return result.targets.map(({ what, met }, at) => {
    const measured = met ? undefined : floorOfTarget(result, what, at)?.measured;
    if (measured === undefined) return lines[at] ?? '';
    const percent = Math.round(100 * (measured.ratio.median - 1));
    const distance = `${Math.abs(percent)} % ${percent < 0 ? 'below' : 'above'}`;
    return `${lines[at]}; dwcp is ${distance} the floor of ${Math.round(measured.median)} ms`;
  });
}

/** Only the first two targets have this result's floors. A case with two matches lists the targets of both. */
function floorOfTarget(result: BenchResult, what: string, at: number): Floor | null | undefined {
  if (at === 0 && what.startsWith('time')) return result.floor;
  return at === 1 && what.startsWith('downtime') ? result.details?.[0]?.floor : null;
}
