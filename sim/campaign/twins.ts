/** All cases of `pbft/twins.ts` on the cores of this machine, or a part of them. */
import { TWINS_CASES } from '../pbft/twins.ts';
import { Threads } from './threads.ts';
import type { TwinsRange, TwinsResult } from './twins-worker.ts';

export interface TwinsOptions {
  readonly workers: number;
  /** The parts to run, out of {@link TWINS_PARTS}. */
  readonly parts: readonly number[];
  readonly onProgress: (cases: number) => void;
}

export interface TwinsSummary {
  readonly cases: number;
  readonly passed: number;
  readonly ok: boolean;
  readonly failures: readonly string[];
}

const CASES_PER_PART = 225;
export const TWINS_PARTS: number = TWINS_CASES / CASES_PER_PART;

export async function runTwins({
  workers,
  parts,
  onProgress,
}: TwinsOptions): Promise<TwinsSummary> {
  const ranges = parts.map((part): TwinsRange => {
    return { from: part * CASES_PER_PART, to: (part + 1) * CASES_PER_PART };
  });
  const threads = new Threads(new URL('twins-worker.js', import.meta.url), null, workers);
  const failures: string[] = [];
  let cases = 0;
  try {
    await threads.run<TwinsRange, TwinsResult>(ranges, (result) => {
      cases += result.cases;
      failures.push(...result.failures);
      onProgress(cases);
      return true;
    });
  } finally {
    await threads.close();
  }
  return { cases, passed: cases - failures.length, ok: failures.length === 0, failures };
}
