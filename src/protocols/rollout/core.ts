/**
 * Decides when a feature flag's roll-out advances to its next step or is rolled back. Only the
 * leader decides, but every host times how long the current step has run, so that a new leader can
 * continue.
 */
import type { Flag } from '../../ports/rollout.ts';
import { advanceToStep, isInProgress, type Rollout, withDecision } from './rollout.ts';
import { evaluateStep } from './verdict.ts';

/** The current state of a feature flag's roll-out, according to the replicated log. */
export interface RolloutInput {
  readonly flag: Flag;
  /** Changes whenever the feature flag's roll-out changes; 0 if the flag has no roll-out. */
  readonly revision: number;
  readonly rollout: Rollout | null;
  /**
   * True if this host decides whether the feature flag's roll-out advances: it is the leader, and
   * it trusts the other hosts' measurements.
   */
  readonly isDecidingHost: boolean;
  readonly nowUs: number;
}

export type RolloutEffect =
  | { readonly type: 'audit' }
  | { readonly type: 'propose'; readonly rollout: Rollout };

export class RolloutCore {
  readonly #self: string;
  /**
   * When this host first saw each flag's current roll-out revision. A step's waiting (soak) period
   * counts from then, because hosts share no clock. A restart can only lengthen the wait.
   */
  readonly #seenRevisionByFlag = new Map<
    Flag,
    { readonly revision: number; readonly sinceUs: number }
  >();

  constructor(self: string) {
    this.#self = self;
  }

  step({ flag, revision, rollout, isDecidingHost, nowUs }: RolloutInput): readonly RolloutEffect[] {
    const seenRevision = this.#seenRevisionByFlag.get(flag) ?? { revision: 0, sinceUs: nowUs };
    if (seenRevision.revision !== revision) {
      this.#seenRevisionByFlag.set(flag, { revision, sinceUs: nowUs });
      return [{ type: 'audit' }];
    }
    const next =
      isDecidingHost && rollout !== null
        ? this.#nextRolloutState(rollout, nowUs - seenRevision.sinceUs)
        : null;
    return next === null ? [] : [{ type: 'propose', rollout: next }];
  }

  /**
   * Returns the next state of a feature flag's roll-out, judged by the results of its migrations,
   * or null for no change. A paused roll-out does not advance, but can still be rolled back.
   */
  #nextRolloutState(rollout: Rollout, soakedUs: number): Rollout | null {
    if (!isInProgress(rollout)) return null;
    const { outcome, needsEarlyRollback, reason } = evaluateStep(rollout.moves, rollout.terms);
    const hasSoaked = rollout.phase === 'soaking' && soakedUs >= rollout.terms.soakMs * 1000;
    if (!hasSoaked && !needsEarlyRollback) return null;
    if (outcome === 'good') return advanceToStep(rollout, rollout.step + 1, this.#self, reason);
    return withDecision(rollout, outcome === 'bad' ? 'rolledBack' : 'paused', this.#self, reason);
  }
}
