/**
 * The direct path's wait for QEMU to pause the VM. Catch-up rounds keep the last round small
 * meanwhile, and the throttle stays on until the pause.
 */
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import type { ProcessInput, QemuProcessEffect } from '../machine.ts';
import type { SourceReport } from './requests.ts';
import { type ThrottleEffect, type ThrottleTag, VcpuThrottle } from './throttle.ts';
import {
  type DowntimeLimits,
  type NotPausedYetEffect,
  QUERY_UNSHARED_PROGRESS,
  UnsharedRamConvergence,
  type UnsharedRamTag,
} from './unshared-ram.ts';

type Phase =
  | 'idle'
  | 'waiting'
  | 'catchingUp'
  /** The VM is paused, and the round that began while it ran has not ended yet. */
  | 'endingRound'
  | 'over';

const TRANSITIONS: Transitions<Phase> = {
  idle: ['waiting', 'over'],
  waiting: ['catchingUp', 'over'],
  catchingUp: ['waiting', 'endingRound', 'over'],
  endingRound: ['over'],
  over: ['over'],
};

export type PauseWaitTag = ThrottleTag | UnsharedRamTag | 'catchUp';
export type PauseWaitEffect =
  | ThrottleEffect
  | NotPausedYetEffect
  | { readonly type: 'round'; readonly tag: 'catchUp' };
type Effect = PauseWaitEffect | QemuProcessEffect<PauseWaitTag> | SourceReport;
type Input = Extract<ProcessInput<PauseWaitTag>, { type: 'answer' | 'timer' }>;

const TAGS: readonly string[] = [
  'throttle',
  'renewal',
  'catchUp',
  'unsharedProgress',
  'unsharedLimit',
] satisfies PauseWaitTag[];

/** Most VMs have paused by then. */
const AWAIT_FIRST_CATCH_UP: Effect = { type: 'setTimer', tag: 'catchUp', afterMs: 200 };
const AWAIT_NEXT_CATCH_UP: Effect = { type: 'setTimer', tag: 'catchUp', afterMs: 50 };
const CANCEL_CATCH_UP: Effect = { type: 'cancelTimer', tag: 'catchUp' };

/** How the switchover goes on after the wait. */
export interface AfterPauseWait<Next> {
  /** The VM is paused, and no round is under way. */
  onQuiet(): readonly Next[];
  onFailure(error: DwcpError): readonly Next[];
}

export function isPauseWaitInput<T extends { readonly type: string; readonly tag?: string }>(
  input: T,
): input is T & Input {
  return input.tag !== undefined && TAGS.includes(input.tag);
}

export class PauseWait<Next> {
  readonly throttle = new VcpuThrottle();
  readonly #phases = new PhaseMachine<Phase>('the wait for the pause', TRANSITIONS, 'idle');
  readonly #unsharedRam: UnsharedRamConvergence;
  readonly #after: AfterPauseWait<Next>;

  constructor(limits: DowntimeLimits, after: AfterPauseWait<Next>) {
    this.#unsharedRam = new UnsharedRamConvergence(limits);
    this.#after = after;
  }

  /** QEMU's migration begins. */
  begin(): Effect {
    this.#phases.enter('waiting');
    return AWAIT_FIRST_CATCH_UP;
  }

  /** Only now is the throttle lifted, or the VM would dirty more than the last round may carry. */
  onPaused(): readonly (Effect | Next)[] {
    const effects = [CANCEL_CATCH_UP, ...this.throttle.lift()];
    if (!this.#phases.is('catchingUp')) return [...effects, ...this.#finish()];
    this.#phases.enter('endingRound');
    return effects;
  }

  cancel(): Effect {
    this.#phases.enter('over');
    return CANCEL_CATCH_UP;
  }

  step(input: Input): readonly (Effect | Next)[] {
    if (input.type === 'timer')
      return input.tag === 'renewal' ? this.throttle.renew() : this.#catchUp();
    const { tag, outcome } = input;
    if (tag === 'throttle') return this.throttle.onReply(outcome);
    if (tag === 'renewal' || this.#phases.is('over')) return [];
    if (tag === 'catchUp') return this.#onCaughtUp(outcome);
    if (this.#phases.is('endingRound')) return [];
    const next = this.#unsharedRam.onReply(tag, outcome);
    return next.ok ? next.value : this.#after.onFailure(next.error);
  }

  #catchUp(): readonly Effect[] {
    this.#phases.enter('catchingUp');
    return [{ type: 'round', tag: 'catchUp' }, QUERY_UNSHARED_PROGRESS];
  }

  #onCaughtUp(outcome: Outcome<unknown>): readonly (Effect | Next)[] {
    if (!outcome.ok) return this.#after.onFailure(outcome.error);
    if (this.#phases.is('endingRound')) return this.#finish();
    this.#phases.enter('waiting');
    return [AWAIT_NEXT_CATCH_UP];
  }

  #finish(): readonly Next[] {
    this.#phases.enter('over');
    return this.#after.onQuiet();
  }
}
