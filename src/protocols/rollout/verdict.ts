/**
 * Judges a roll-out step by comparing migrations with and without the flag over the same period.
 * Durations are compared by rank (Mann-Whitney), because a few migrations are extreme outliers.
 */
import type { RolloutTerms } from '../../ports/rollout.ts';
import { median } from '../../util/median.ts';
import type { MigrationObservation } from './rollout.ts';

/** The z-score for a one-sided p of 0.05. */
const SIGNIFICANT_Z_SCORE = 1.645;
/**
 * The z-score (p of about 1/4,000) at which a bad step is rolled back early. It is strict because
 * the test is repeated after every migration.
 */
const EARLY_ROLLBACK_Z_SCORE = 3.5;
/** The failure rate with the flag may exceed the rate without the flag by this much. */
const FAILURE_RATE_MARGIN = 0.01;

export interface Verdict {
  readonly outcome: 'good' | 'bad' | 'unclear';
  /**
   * The result is so clearly bad that the step should be rolled back before its soak period ends.
   */
  readonly needsEarlyRollback: boolean;
  readonly reason: string;
}

interface ExperimentArm {
  readonly count: number;
  readonly failed: number;
  readonly msPerGibSamples: readonly number[];
}

export function evaluateStep(
  migrations: readonly MigrationObservation[],
  parameters: RolloutTerms,
): Verdict {
  const { minMoves, tolerancePercent } = parameters;
  const [on, off] = [armOf(migrations, true), armOf(migrations, false)];
  const verdict = (outcome: Verdict['outcome'], finding: string, zScore = 0): Verdict => ({
    outcome,
    needsEarlyRollback: zScore > EARLY_ROLLBACK_Z_SCORE,
    reason: `${finding} (on: ${describeArm(on)}; off: ${describeArm(off)})`,
  });
  if (Math.min(on.count, off.count) < minMoves) {
    return verdict(
      'unclear',
      `too few samples: needs ${minMoves} migrations each with the flag on and off`,
    );
  }
  const excessFailureRate = on.failed / on.count - off.failed / off.count - FAILURE_RATE_MARGIN;
  const failureZScore = excessFailureRate / failureRateStandardError(on, off);
  const slowdownZScore = mannWhitneyZScore(
    on.msPerGibSamples,
    off.msPerGibSamples.map((ms) => (ms * (100 + tolerancePercent)) / 100),
  );
  if (failureZScore > Math.max(SIGNIFICANT_Z_SCORE, slowdownZScore))
    return verdict('bad', 'more migrations fail', failureZScore);
  if (slowdownZScore > SIGNIFICANT_Z_SCORE)
    return verdict('bad', `over ${tolerancePercent} % slower`, slowdownZScore);
  if (slowdownZScore < -SIGNIFICANT_Z_SCORE && excessFailureRate <= 0)
    return verdict('good', `at most ${tolerancePercent} % slower`);
  return verdict('unclear', 'too close to tell');
}

function armOf(migrations: readonly MigrationObservation[], isOn: boolean): ExperimentArm {
  const armMigrations = migrations.filter((migration) => migration.isOn === isOn);
  const msPerGibSamples = armMigrations.flatMap(({ msPerGib }) => msPerGib ?? []);
  return {
    count: armMigrations.length,
    failed: armMigrations.length - msPerGibSamples.length,
    msPerGibSamples,
  };
}

function describeArm({ count, failed, msPerGibSamples }: ExperimentArm): string {
  const medianText =
    msPerGibSamples.length === 0
      ? ''
      : `, median ${(median(msPerGibSamples) / 1000).toFixed(2)} s/GiB`;
  return `${count} migrations, ${failed} failed${medianText}`;
}

/** The pooled standard error of the difference between the two failure rates. */
function failureRateStandardError(on: ExperimentArm, off: ExperimentArm): number {
  const share = (on.failed + off.failed) / (on.count + off.count);
  return Math.sqrt(share * (1 - share) * (1 / on.count + 1 / off.count));
}

/** The Mann-Whitney z-score, in standard deviations: positive when `a` tends to exceed `b`. */
function mannWhitneyZScore(a: readonly number[], b: readonly number[]): number {
  let centeredUStatistic = 0;
  for (const x of a) for (const y of b) centeredUStatistic += Math.sign(x - y) / 2;
  return centeredUStatistic === 0
    ? 0
    : centeredUStatistic / Math.sqrt((a.length * b.length * (a.length + b.length + 1)) / 12);
}
