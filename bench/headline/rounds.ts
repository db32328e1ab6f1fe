/** The order of the headline's migrations, and the search for each peer's best tuning. */
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { median } from '../statistics.ts';
import type { Run } from './stage.ts';

export interface Candidate {
  readonly name: string;
  /** Resolves with null if it was cut off. */
  readonly migrate: (withinMs: number) => Promise<Run | null>;
}

/** dwcp or a peer. Only its fastest candidate counts. */
export interface Side {
  readonly key: string;
  readonly candidates: readonly Candidate[];
  /** The side runs only once, and is cut off at twice the time of the side with this key. */
  readonly cutOffBy?: string | undefined;
}

export interface SideRuns {
  readonly key: string;
  /** The name of the fastest candidate. */
  readonly name: string;
  /** That candidate's migration in each round. Empty if it was cut off, after `withinMs`. */
  readonly runs: readonly Run[];
  readonly withinMs?: number;
  /** The migrations that failed and were repeated. */
  readonly failures: number;
}

export type RoundEvent = { readonly round: number; readonly key: string; readonly name: string } & (
  | { readonly run: Run }
  | { readonly error: string }
);

interface Runner extends Candidate {
  readonly runs: Run[];
}

interface Race extends Side {
  runners: Runner[];
  failures: number;
}

const ATTEMPTS_MAX = 3;
const RUN_MS_MAX = 1_200_000;
/** A tuning that takes this much longer than another has not lost by chance. */
const LOSING_MARGIN_MS = 2_000;

/**
 * Every side runs in every round, and every other round runs backwards, so that nobody always
 * follows the same neighbour. After each round the slower half of a side's candidates drops out.
 */
export async function runInTurns(
  sides: readonly Side[],
  rounds: number,
  onEvent: (event: RoundEvent) => void,
): Promise<SideRuns[]> {
  const races = sides.map(
    (side): Race => ({
      ...side,
      runners: side.candidates.map((candidate) => ({ ...candidate, runs: [] })),
      failures: 0,
    }),
  );
  const repeated = races.filter(({ cutOffBy }) => cutOffBy === undefined);
  for (let round = 1; round <= rounds; round += 1) {
    for (const race of round % 2 === 1 ? repeated : repeated.toReversed()) {
      await runRound(race, round, RUN_MS_MAX, onEvent);
      assert(race.runners.length > 0, `a tuning of ${race.key} finishes`);
    }
  }
  const results = repeated.map(resultOf);
  for (const race of races) {
    const pacemaker = results.find(({ key }) => key === race.cutOffBy);
    if (pacemaker === undefined) continue;
    const withinMs = 2 * timeOf(pacemaker);
    await runRound(race, 1, withinMs, onEvent);
    results.push({ ...resultOf(race), withinMs });
  }
  return results;
}

async function runRound(
  race: Race,
  round: number,
  withinMs: number,
  onEvent: (event: RoundEvent) => void,
): Promise<void> {
  const finished: Runner[] = [];
  for (const runner of race.runners) {
    const limitMs = Math.min(withinMs, ...finished.map((each) => timeOf(each) + LOSING_MARGIN_MS));
    const report = (outcome: { run: Run } | { error: string }): void =>
      onEvent({ round, key: race.key, name: runner.name, ...outcome });
    const run = await repeatingFailures(
      () => runner.migrate(limitMs),
      (error) => {
        race.failures += 1;
        report({ error: `failed: ${error.message}` });
      },
    );
    report(run === null ? { error: `cut off after ${Math.round(limitMs)} ms` } : { run });
    if (run === null) continue;
    runner.runs.push(run);
    finished.push(runner);
  }
  finished.sort((one, other) => timeOf(one) - timeOf(other));
  race.runners = finished.slice(0, Math.ceil(finished.length / 2));
}

function resultOf({ key, candidates, runners: [fastest], failures }: Race): SideRuns {
  const name = (fastest ?? candidates[0])?.name ?? key;
  return { key, name, runs: fastest?.runs ?? [], failures };
}

function timeOf({ runs }: Pick<SideRuns, 'runs'>): number {
  return median(runs.map(({ wallMs }) => wallMs));
}

/** Damage by dwcp is a failed assertion and no `DwcpError`, so it ends the benchmark. */
async function repeatingFailures<T>(
  attempt: () => Promise<T>,
  onFailure: (error: DwcpError) => void,
): Promise<T> {
  for (let count = 1; ; count += 1) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof DwcpError) || count === ATTEMPTS_MAX) throw error;
      onFailure(error);
    }
  }
}
