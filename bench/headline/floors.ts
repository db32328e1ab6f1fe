/** The floors of the headline's cases, and how far dwcp is above them. */
import type { BenchResult, Floor } from '../document.ts';
import { verdicts } from '../harness.ts';
import type { FloorCost } from '../migration/floor-run.ts';
import { pairwise, summarize } from '../statistics.ts';
import { type FloorSide, keyOf, type Ours } from './cases.ts';
import type { SideRuns } from './rounds.ts';

export const FLOOR_CHOICES = ['on', 'off', 'itemised'] as const;
export type FloorChoice = (typeof FLOOR_CHOICES)[number];

const TITLES: Readonly<Record<FloorCost, string>> = {
  compression: 'zstd',
  hash: 'a keyed hash of each page',
  encryption: 'AES-GCM',
  guest: 'the running guest',
  start: "the destination QEMU's start",
};

/** Each adds a cost to the one before, and the last is the floor. Empty if the side has none. */
export function floorsOf(ours: Ours, choice: FloorChoice): readonly FloorSide[] {
  const { name: _, isHeld, ...setting } = ours;
  if (choice === 'off' || isHeld || ours.guest.endsWith('server')) return [];
  // Compression is no step, because a slow link takes longer without it.
  const first: readonly FloorCost[] = ours.link === undefined ? [] : ['compression'];
  const encryption = ours.encryption === 'on' ? (['encryption'] as const) : [];
  const added: readonly FloorCost[] = ['hash', ...encryption, 'guest', 'start'];
  const copy = ['copy of a paused VM', ...first.map((cost) => TITLES[cost])].join(' with ');
  const steps = [copy, ...added.map((cost) => `+ ${TITLES[cost]}`)].map((step, count) => ({
    ...setting,
    name: count === added.length ? 'floor' : `floor, ${step}`,
    step,
    costs: [...first, ...added.slice(0, count)],
  }));
  return choice === 'itemised' ? steps : steps.slice(-1);
}

/** Null unless the floor ran. */
export function floorOf(of: Ours, ours: SideRuns, sides: readonly SideRuns[]): Floor | null {
  const times = ({ moves: migrations }: SideRuns) =>
    migrations.map((migration) => migration.runningMs);
  const steps = floorsOf(of, 'itemised').flatMap((floor) =>
    sides
      .filter(({ key }) => key === keyOf(floor))
      .map((runs) => ({ name: floor.step, ...summarize(times(runs)) })),
  );
  const whole = steps.at(-1);
  if (whole === undefined) return null;
  const { samples, median, min, max } = whole;
  const { ratio } = pairwise('floor', times(ours), samples);
  const measured = { samples, median, min, max, ratio, ...(steps.length > 1 && { steps }) };
  return { name: 'the unavoidable work', value: median, measured };
}

/** A missed time stays missed, however near the floor it is. */
export function verdictsWithFloor(result: BenchResult): string[] {
  const lines = verdicts([result]);
  const [time] = result.targets;
  const { measured } = result.floor ?? {};
  if (measured === undefined || time?.met !== false || !time.what.startsWith('time')) return lines;
  const percent = Math.round(100 * (measured.ratio.median - 1));
  const distance = `${Math.abs(percent)} % ${percent < 0 ? 'below' : 'above'}`;
  const comment = `dwcp is ${distance} the floor of ${Math.round(measured.median)} ms`;
  return lines.with(0, `${lines[0]}; ${comment}`);
}
