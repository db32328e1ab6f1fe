/**
 * A feature flag's staged roll-out: its parameters, current step and measurements. The replicated
 * log holds one per flag.
 */
import type { Flag, RolloutDecision, RolloutPhase, RolloutTerms } from '../../ports/rollout.ts';
import { bucketOf } from './buckets.ts';

/** The most migrations sampled with the flag on, and likewise with it off. */
export const SAMPLES_PER_ARM_MAX = 250;
export const DECISIONS_MAX = 32;

export interface Rollout {
  readonly flag: Flag;
  readonly terms: RolloutTerms;
  /**
   * For each step, the threshold below which a host's hash (`bucketOf`) turns the flag on. They are
   * fixed when the roll-out starts, so a host that joins later changes no other host's flag.
   */
  readonly cuts: readonly number[];
  /** The roll-out's current step, as an index into `terms.steps`. */
  readonly step: number;
  readonly phase: RolloutPhase;
  readonly decisions: readonly RolloutDecision[];
  /** A sample of the migrations that ended during the roll-out's current step. */
  readonly moves: readonly MigrationObservation[];
}

export interface MigrationObservation {
  readonly id: string;
  readonly isOn: boolean;
  /** The migration's duration per GiB of memory, or null if it failed. */
  readonly msPerGib: number | null;
}

export function isInProgress({ phase }: Rollout): boolean {
  return phase === 'soaking' || phase === 'paused';
}

function isRolledBack(rollout: Rollout): boolean {
  return !isInProgress(rollout) && rollout.phase !== 'completed';
}

export function enabledPercentOf(rollout: Rollout): number {
  return isRolledBack(rollout) ? 0 : (rollout.terms.steps[rollout.step] ?? 0);
}

export function includesHost(rollout: Rollout, host: string): boolean {
  return !isRolledBack(rollout) && bucketOf(rollout.flag, host) < (rollout.cuts[rollout.step] ?? 0);
}

export function withDecision(
  rollout: Rollout,
  phase: RolloutPhase,
  by: string,
  reason: string,
): Rollout {
  const next = { ...rollout, phase };
  const decisions = [...rollout.decisions, { by, phase, percent: enabledPercentOf(next), reason }];
  return {
    ...next,
    decisions: decisions.slice(-DECISIONS_MAX),
    moves: isInProgress(next) ? next.moves : [],
  };
}

/**
 * Moves the roll-out to `step`. The last step turns the flag on everywhere, which leaves no hosts
 * to compare with, so reaching it completes the roll-out.
 */
export function advanceToStep(rollout: Rollout, step: number, by: string, reason: string): Rollout {
  const phase = step === rollout.terms.steps.length - 1 ? 'completed' : 'soaking';
  return withDecision({ ...rollout, step, moves: [] }, phase, by, reason);
}

/**
 * Adds migration results to the roll-out, keeping at most `SAMPLES_PER_ARM_MAX` each with the flag on and
 * off. Ids are random, so keeping the lowest gives an unbiased sample that all hosts agree on.
 */
export function withMigrationObservations(
  rollout: Rollout,
  newObservations: readonly MigrationObservation[],
): Rollout {
  const observationById = new Map(
    [...newObservations, ...rollout.moves].map((migration) => [migration.id, migration]),
  );
  const sorted = [...observationById.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  const samplesOfArm = (isOn: boolean) =>
    sorted.filter((migration) => migration.isOn === isOn).slice(0, SAMPLES_PER_ARM_MAX);
  return { ...rollout, moves: [...samplesOfArm(true), ...samplesOfArm(false)] };
}
