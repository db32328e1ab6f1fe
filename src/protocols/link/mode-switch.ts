/**
 * Changes a link's mode, step by step, on both hosts. The side that dials is the leader:
 *
 *   leader:    steady -> applies its steps -> tells the peer and waits -> steady in the new mode
 *   follower:  is told -> applies its steps -> reports the result
 *
 * The two sides need not switch at the same instant, because settings affect only the sender and
 * chunks are self-describing. If a step fails on either side, both undo their steps in reverse
 * order.
 */
import type { LinkMode } from '../../ports/link-mode.ts';
import { assert } from '../../util/assert.ts';

export type ModeSwitchStep = 'transport' | 'codecs' | 'timeouts' | 'streams';

/** The transport changes first, so that streams added later start with the new settings. */
export const MODE_SWITCH_STEPS: readonly ModeSwitchStep[] = [
  'transport',
  'codecs',
  'timeouts',
  'streams',
];

export interface ModeChange {
  readonly from: LinkMode;
  readonly to: LinkMode;
  readonly forced: boolean;
  readonly reason: string;
}

export type ModeSwitchInput = { readonly nowUs: number } & (
  | {
      readonly type: 'begin';
      readonly to: LinkMode;
      readonly forced: boolean;
      readonly reason: string;
    }
  /** The result of an `apply` effect. `error` is null if the step succeeded. */
  | { readonly type: 'applied'; readonly step: ModeSwitchStep; readonly error: string | null }
  | {
      readonly type: 'requested';
      readonly attempt: number;
      readonly to: LinkMode;
      readonly reason: string;
    }
  | { readonly type: 'answered'; readonly attempt: number; readonly error: string | null }
  | { readonly type: 'late' }
  /** The link went down. After reconnecting, the side that dials announces its mode again. */
  | { readonly type: 'linkLost' }
);

export type ModeSwitchEffect =
  | { readonly type: 'apply'; readonly step: ModeSwitchStep; readonly mode: LinkMode }
  | {
      readonly type: 'tell';
      readonly attempt: number;
      readonly to: LinkMode;
      readonly reason: string;
    }
  | { readonly type: 'answer'; readonly attempt: number; readonly error: string | null }
  | { readonly type: 'waitUntil'; readonly atUs: number }
  /** The settings of the new mode are in force here. */
  | { readonly type: 'inForce'; readonly change: ModeChange }
  | { readonly type: 'agreed'; readonly change: ModeChange }
  | { readonly type: 'rolledBack'; readonly change: ModeChange; readonly why: string }
  /** The rollback failed too, so the link must be reconnected. */
  | { readonly type: 'restart'; readonly why: string };

interface ActiveChange {
  readonly change: ModeChange;
  /** The id of the peer's request for this change, or null if this host started the change. */
  readonly attempt: number | null;
  readonly steps: readonly ModeSwitchStep[];
  readonly mode: LinkMode;
  /** The reason for a rollback, or null while the steps go forward. */
  readonly why: string | null;
  readonly completedStepCount: number;
}

export class ModeSwitch {
  readonly #peerAnswerTimeoutUs: number;
  #mode: LinkMode;
  #activeChange: ActiveChange | null = null;
  #changeAwaitingPeer: ModeChange | null = null;
  #lastRequestId = 0;
  #nowUs = 0;

  constructor(mode: LinkMode, timeoutUs: number) {
    this.#mode = mode;
    this.#peerAnswerTimeoutUs = timeoutUs;
  }

  get mode(): LinkMode {
    return this.#mode;
  }

  /** No mode change is in progress. */
  get isIdle(): boolean {
    return this.#activeChange === null && this.#changeAwaitingPeer === null;
  }

  step(input: ModeSwitchInput): readonly ModeSwitchEffect[] {
    this.#nowUs = input.nowUs;
    switch (input.type) {
      case 'begin':
        assert(this.isIdle, 'one change at a time');
        return this.#start({ from: this.#mode, ...input }, null);
      case 'applied':
        return this.#onStepApplied(input);
      case 'requested':
        if (input.to !== this.#mode) {
          const change = { from: this.#mode, to: input.to, forced: false, reason: input.reason };
          return this.#start(change, input.attempt);
        }
        return [{ type: 'answer', attempt: input.attempt, error: null }];
      case 'answered':
        if (this.#changeAwaitingPeer === null || input.attempt !== this.#lastRequestId) return [];
        return this.#onPeerAnswer(this.#changeAwaitingPeer, input.error);
      case 'late':
        return this.#changeAwaitingPeer === null
          ? []
          : this.#onPeerAnswer(this.#changeAwaitingPeer, 'the peer did not answer');
      case 'linkLost':
        this.#changeAwaitingPeer = null;
        return [];
    }
  }

  #start(change: ModeChange, attempt: number | null): readonly ModeSwitchEffect[] {
    const { from, to, forced, reason } = change;
    const plainChange = { from, to, forced, reason };
    return this.#applyNextStep({
      change: plainChange,
      attempt,
      steps: MODE_SWITCH_STEPS,
      mode: to,
      why: null,
      completedStepCount: 0,
    });
  }

  #applyNextStep(activeChange: ActiveChange): readonly ModeSwitchEffect[] {
    const step = activeChange.steps[activeChange.completedStepCount];
    if (step === undefined) return this.#finishChange(activeChange);
    this.#activeChange = activeChange;
    return [{ type: 'apply', step, mode: activeChange.mode }];
  }

  #onStepApplied({
    step,
    error,
  }: ModeSwitchInput & { type: 'applied' }): readonly ModeSwitchEffect[] {
    const activeChange = this.#activeChange;
    assert(
      activeChange !== null && activeChange.steps[activeChange.completedStepCount] === step,
      'the result is for the current step',
    );
    if (error === null)
      return this.#applyNextStep({
        ...activeChange,
        completedStepCount: activeChange.completedStepCount + 1,
      });
    if (activeChange.why !== null) {
      this.#activeChange = null;
      return [{ type: 'restart', why: `${activeChange.why}; then ${step}: ${error}` }];
    }
    // Roll back, including the step that failed, because it may have been partly applied.
    return this.#rollBack(activeChange, activeChange.completedStepCount + 1, `${step}: ${error}`);
  }

  #rollBack(
    activeChange: ActiveChange,
    undoStepCount: number,
    why: string,
  ): readonly ModeSwitchEffect[] {
    const steps = activeChange.steps.slice(0, undoStepCount).reverse();
    return this.#applyNextStep({
      ...activeChange,
      steps,
      mode: activeChange.change.from,
      why,
      completedStepCount: 0,
    });
  }

  #finishChange({ change, attempt, why }: ActiveChange): readonly ModeSwitchEffect[] {
    this.#activeChange = null;
    if (why !== null) {
      const answer = attempt === null ? [] : [{ type: 'answer', attempt, error: why } as const];
      return [{ type: 'rolledBack', change, why }, ...answer];
    }
    this.#mode = change.to;
    if (attempt !== null) {
      return [
        { type: 'inForce', change },
        { type: 'answer', attempt, error: null },
        { type: 'agreed', change },
      ];
    }
    this.#lastRequestId += 1;
    this.#changeAwaitingPeer = change;
    return [
      { type: 'inForce', change },
      { type: 'tell', attempt: this.#lastRequestId, to: change.to, reason: change.reason },
      { type: 'waitUntil', atUs: this.#nowUs + this.#peerAnswerTimeoutUs },
    ];
  }

  #onPeerAnswer(change: ModeChange, error: string | null): readonly ModeSwitchEffect[] {
    this.#changeAwaitingPeer = null;
    if (error === null) return [{ type: 'agreed', change }];
    // The peer refused or did not answer, so roll back. Announce the old mode too, because a peer
    // that did not answer may have switched anyway.
    this.#mode = change.from;
    this.#lastRequestId += 1;
    const reason = `rolled back: ${error}`;
    const announceEffect = {
      type: 'tell',
      attempt: this.#lastRequestId,
      to: change.from,
      reason,
    } as const;
    const activeChange = {
      change,
      attempt: null,
      steps: MODE_SWITCH_STEPS,
      mode: change.to,
      why: null,
      completedStepCount: 0,
    };
    return [
      announceEffect,
      ...this.#rollBack(activeChange, MODE_SWITCH_STEPS.length, `the peer: ${error}`),
    ];
  }

  /** Returns the effect that tells the peer the current mode again, for use after a reconnect. */
  resendMode(): ModeSwitchEffect {
    this.#lastRequestId += 1;
    return {
      type: 'tell',
      attempt: this.#lastRequestId,
      to: this.#mode,
      reason: 'the link is back',
    };
  }
}
