/** Compares two reports, to find the cases that got worse by more than noise explains. */
import type { BenchResult } from '../document.ts';
import type { Report } from './document.ts';

/** Medians of one commit differ by about this share from run to run. */
const TOLERANCE = 0.1;
/** With fewer runs, the spread cannot be judged. */
const SAMPLES_MIN = 3;

export interface CaseChange {
  readonly bench: string;
  readonly case: string;
  readonly unit: string;
  /** Medians. */
  readonly before: number;
  readonly now: number;
  /** `unclear`: the medians differ, but the runs overlap or are too few. */
  readonly verdict: 'worse' | 'better' | 'same' | 'unclear';
}

export interface Comparison {
  /** The commit of the older report. */
  readonly commit: string;
  /** False when processor, cores, Node or `--quick` differ: the changes then say little about the code. */
  readonly isAlike: boolean;
  /** One entry for each case that is in both reports. */
  readonly changes: readonly CaseChange[];
}

export function compare(old: Report, report: Report): Comparison {
  const changes = report.sections.flatMap(({ bench, results }) => {
    const olds = old.sections.find((section) => section.bench === bench)?.results ?? [];
    return results.flatMap((result) => {
      const { case: name, unit } = result;
      const was = olds.find((each) => each.case === name && each.unit === unit);
      if (was === undefined) return [];
      const medians = { before: was.ours.median, now: result.ours.median };
      return [{ bench, case: name, unit, ...medians, verdict: verdictOf(was, result) }];
    });
  });
  const setting = ({ quick, machine }: Report): string =>
    `${quick} ${machine.cores} ${machine.cpu} ${machine.node}`;
  return { commit: old.commit, isAlike: setting(old) === setting(report), changes };
}

function verdictOf({ ours: was }: BenchResult, result: BenchResult): CaseChange['verdict'] {
  const { ours: now, higherIsBetter } = result;
  if (Math.abs(now.median - was.median) <= TOLERANCE * Math.abs(was.median)) return 'same';
  const overlaps = now.min <= was.max && was.min <= now.max;
  if (overlaps || Math.min(was.samples.length, now.samples.length) < SAMPLES_MIN) return 'unclear';
  const hasRisen = now.median > was.median;
  return hasRisen === higherIsBetter ? 'better' : 'worse';
}
