/**
 * A roll-out is a value that hosts merge. Merging is commutative, associative and idempotent, so hosts agree once they have
 * heard each other. Taking a roll-out back outranks every step forward, and so needs no majority.
 */
import {
  type Flag,
  ROLLOUT_PHASES,
  type RolloutDecision,
  type RolloutPhase,
  type RolloutTerms,
} from '../../ports/rollout.ts';
import { bucketOf } from './buckets.ts';

/** Kept with the flag, and as many without. */
export const MOVES_MAX = 250;
export const DECISIONS_MAX = 32;

export interface Rollout {
  readonly flag: Flag;
  /** Counts the starts for this flag. */
  readonly run: number;
  /** The host that took the start; tells two starts of the same moment apart. */
  readonly origin: string;
  readonly terms: RolloutTerms;
  /** For each step, the bucket below which hosts have the flag. Fixed at the start, so a joining host changes no other. */
  readonly cuts: readonly number[];
  /** Counts operators' orders, which outrank what a leader decided meanwhile. */
  readonly orders: number;
  /** Index into `terms.steps`. */
  readonly step: number;
  readonly phase: RolloutPhase;
  readonly decisions: readonly RolloutDecision[];
  /** Moves that ended in this step. */
  readonly moves: readonly SeenMove[];
}

export interface SeenMove {
  readonly id: string;
  readonly isOn: boolean;
  /** Null for a move that failed. */
  readonly msPerGib: number | null;
}

export function isOpen({ phase }: Rollout): boolean {
  return phase === 'soaking' || phase === 'paused';
}

function isTakenBack(rollout: Rollout): boolean {
  return !isOpen(rollout) && rollout.phase !== 'completed';
}

export function percentOf(rollout: Rollout): number {
  return isTakenBack(rollout) ? 0 : (rollout.terms.steps[rollout.step] ?? 0);
}

export function includes(rollout: Rollout, host: string): boolean {
  return !isTakenBack(rollout) && bucketOf(rollout.flag, host) < (rollout.cuts[rollout.step] ?? 0);
}

export function decided(
  rollout: Rollout,
  phase: RolloutPhase,
  by: string,
  reason: string,
): Rollout {
  const next = { ...rollout, phase };
  const decisions = [...rollout.decisions, { by, phase, percent: percentOf(next), reason }];
  return {
    ...next,
    decisions: decisions.slice(-DECISIONS_MAX),
    moves: isOpen(next) ? next.moves : [],
  };
}

/** The last step leaves no host to compare with, so reaching it completes the roll-out. */
export function atStep(rollout: Rollout, step: number, by: string, reason: string): Rollout {
  const phase = step === rollout.terms.steps.length - 1 ? 'completed' : 'soaking';
  return decided({ ...rollout, step, moves: [] }, phase, by, reason);
}

/** Ids are random, so the lowest ids are a fair sample, and the same sample on every host. */
export function withMoves(rollout: Rollout, more: readonly SeenMove[]): Rollout {
  const byId = new Map([...more, ...rollout.moves].map((move) => [move.id, move]));
  const sorted = [...byId.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  const arm = (isOn: boolean) => sorted.filter((move) => move.isOn === isOn).slice(0, MOVES_MAX);
  return { ...rollout, moves: [...arm(true), ...arm(false)] };
}

export function merge(a: Rollout, b: Rollout): Rollout {
  if (isLater(a, b)) return a;
  return isLater(b, a) ? b : withMoves(a, b.moves);
}

export function isLater(a: Rollout, b: Rollout): boolean {
  const others = rankOf(b);
  for (const [index, own] of rankOf(a).entries()) {
    const other = others[index] ?? own;
    if (own !== other) return own > other;
  }
  return false;
}

function rankOf(rollout: Rollout): readonly (number | string)[] {
  const { run, origin, orders, step, decisions } = rollout;
  const phase = ROLLOUT_PHASES.indexOf(rollout.phase);
  const words = decisions.map(({ by, reason }) => `${by} ${reason}`).join();
  return [run, origin, isTakenBack(rollout) ? phase : 0, orders, step, phase, words];
}
