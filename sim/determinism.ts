/**
 * Runs a seed twice and compares every event. The first difference shows where nondeterminism
 * entered.
 */
import { toPlain } from './world/plain.ts';
import type { Scenario } from './world/scenario.ts';
import { type SimulateOptions, type SimulationResult, simulate } from './world/simulate.ts';

/** Whether two runs of a seed were equal, and where they first differed. */
export interface DeterminismReport {
  readonly equal: boolean;
  /** The result of the first run. */
  readonly result: SimulationResult;
  readonly difference: {
    /** The index of the first event that differs. */
    readonly event: number;
    /** That event in each run. Null if the run had already ended. */
    readonly first: EventText | null;
    readonly second: EventText | null;
  } | null;
}

/** An event as plain data. */
export interface EventText {
  readonly atUs: number;
  readonly kind: string;
  readonly actor: string;
  readonly data: unknown;
}

/** Enough for a minute of a busy cluster; beyond it runs are compared by their hashes alone. */
const EVENTS_KEPT_MAX = 2_000_000;

/** Runs a seed twice, and reports the first event that differs. */
export function checkDeterminism<I, O>(
  scenario: Scenario<I, O>,
  options: SimulateOptions,
): DeterminismReport {
  const hashes: number[] = [];
  const result = simulate(scenario, {
    ...options,
    onEvent: (_event, rolling) => {
      if (hashes.length < EVENTS_KEPT_MAX) hashes.push(rolling);
    },
  });
  let count = 0;
  let different = -1;
  const second = simulate(scenario, {
    ...options,
    onEvent: (_event, rolling) => {
      if (different < 0 && count < EVENTS_KEPT_MAX && hashes[count] !== rolling) different = count;
      count += 1;
    },
  });
  if (second.traceHash === result.traceHash) return { equal: true, result, difference: null };
  const event = different >= 0 ? different : Math.min(count, hashes.length);
  const texts = [eventAt(scenario, options, event), eventAt(scenario, options, event)];
  const difference = { event, first: texts[0] ?? null, second: texts[1] ?? null };
  return { equal: false, result, difference };
}

function eventAt<I, O>(
  scenario: Scenario<I, O>,
  options: SimulateOptions,
  wanted: number,
): EventText | null {
  let text: EventText | null = null;
  let count = 0;
  simulate(scenario, {
    ...options,
    onEvent: ({ atUs, kind, actor, data }) => {
      if (count === wanted) text = { atUs, kind, actor, data: toPlain(data) };
      count += 1;
    },
  });
  return text;
}
