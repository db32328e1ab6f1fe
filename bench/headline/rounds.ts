/** The order of the headline's migrations, and the search for each peer's best tuning. */
import { DwcpError } from '../../src/util/errors.ts';
import type { VmMigration } from '../migration/qemu-run.ts';
import { median } from '../statistics.ts';

export interface Candidate {
  readonly name: string;
  readonly migrate: () => Promise<VmMigration>;
}

/** dwcp or a peer in one setting. Only its fastest candidate counts. */
export interface Side {
  readonly key: string;
  readonly candidates: readonly Candidate[];
}

export interface SideRuns {
  readonly key: string;
  /** The name of the fastest candidate. */
  readonly name: string;
  /** That candidate's migration in each round. */
  readonly moves: readonly VmMigration[];
  /** The migrations that failed and were repeated. */
  readonly failures: number;
}

export type RoundEvent = { readonly round: number; readonly key: string; readonly name: string } & (
  | { readonly move: VmMigration }
  | { readonly error: string }
);

interface Race {
  readonly key: string;
  runners: (Candidate & { readonly migrations: VmMigration[] })[];
  failures: number;
}

const ATTEMPTS_MAX = 3;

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
    ({ key, candidates }): Race => ({
      key,
      runners: candidates.map((candidate) => ({ ...candidate, migrations: [] })),
      failures: 0,
    }),
  );
  for (let round = 1; round <= rounds; round += 1) {
    for (const race of round % 2 === 1 ? races : races.toReversed()) {
      for (const runner of race.runners) {
        runner.migrations.push(await attempt(race, runner, round, onEvent));
      }
      const ranked = race.runners.toSorted((one, other) => timeOf(one) - timeOf(other));
      race.runners = ranked.slice(0, Math.ceil(ranked.length / 2));
    }
  }
  return races.flatMap(({ key, runners, failures }) =>
    runners.slice(0, 1).map(({ name, migrations }) => ({ key, name, moves: migrations, failures })),
  );
}

function timeOf({ migrations }: { readonly migrations: readonly VmMigration[] }): number {
  return median(migrations.map((migration) => migration.runningMs));
}

/** Damage by dwcp is a failed assertion and no `DwcpError`, so it ends the benchmark. */
async function attempt(
  race: Race,
  { name, migrate }: Candidate,
  round: number,
  onEvent: (event: RoundEvent) => void,
): Promise<VmMigration> {
  for (let count = 1; ; count += 1) {
    try {
      const migration = await migrate();
      onEvent({ round, key: race.key, name, move: migration });
      return migration;
    } catch (error) {
      if (!(error instanceof DwcpError) || count === ATTEMPTS_MAX) throw error;
      race.failures += 1;
      onEvent({ round, key: race.key, name, error: `${error.code} ${error.message}` });
    }
  }
}
