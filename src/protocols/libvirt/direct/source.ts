/**
 * The switchover of a domain whose shared RAM dwcp copies itself. libvirt does not stop at
 * `pre-switchover`, so the device state is held back instead. Any other order loses writes:
 *
 * 1. Pre-copy rounds.
 * 2. libvirt's Perform phase begins. QEMU pauses the VM and drains its disks.
 * 3. The last dirty scan. The destination acknowledges the last pages.
 * 4. The device state, after which Perform returns.
 * 5. The check that no nested guest has run. QEMU may answer nothing earlier in the pause.
 */

import type { RoundReport } from '../../../ports/hypervisor.ts';
import { unreachable } from '../../../util/assert.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type ProcessInput, type QemuProcessEffect } from '../../vmm/machine.ts';
import { setCapabilitiesCommand } from '../../vmm/settings.ts';
import { nestedGuestSwitchoverError, QUERY_NESTING } from '../../vmm/source/nesting.ts';
import { requestFailed, requestSucceeded, type SourceEffect } from '../../vmm/source/requests.ts';
import { type ThrottleEffect, type ThrottleTag, VcpuThrottle } from '../../vmm/source/throttle.ts';
import {
  AWAIT_FIRST_CATCH_UP,
  AWAIT_NEXT_CATCH_UP,
  CANCEL_CATCH_UP,
  type DowntimeLimits,
  type NotPausedYetEffect,
  QUERY_UNSHARED_PROGRESS,
  UnsharedRamConvergence,
  type UnsharedRamTag,
} from '../../vmm/source/unshared-ram.ts';

/** Set as late as possible, because `virsh managedsave` would leave the RAM out too. */
const IGNORE_SHARED_RAM_COMMAND = setCapabilitiesCommand({ 'x-ignore-shared': true });

type Phase =
  | 'copying'
  | 'leavingRamOut'
  | 'pausing'
  | 'catchingUp'
  /** The VM is paused, and the round that began while it ran has not ended yet. */
  | 'endingRound'
  | 'lastRound'
  | 'sendingDevices'
  | 'checkingNesting'
  | 'copied'
  | 'failed'
  | 'closed';

const TERMINAL_PHASES = ['failed', 'closed'] as const;
const TRANSITIONS: Transitions<Phase> = {
  copying: ['leavingRamOut', 'closed'],
  leavingRamOut: ['pausing', ...TERMINAL_PHASES],
  pausing: ['catchingUp', 'lastRound', ...TERMINAL_PHASES],
  catchingUp: ['pausing', 'endingRound', ...TERMINAL_PHASES],
  endingRound: ['lastRound', ...TERMINAL_PHASES],
  lastRound: ['sendingDevices', ...TERMINAL_PHASES],
  sendingDevices: ['checkingNesting', 'copied', ...TERMINAL_PHASES],
  checkingNesting: ['copied', ...TERMINAL_PHASES],
  copied: ['closed'],
  failed: ['closed'],
  closed: [],
};

/** The effects that are answered under their own name. */
type SelfTaggedEffectType = 'perform' | 'round' | 'lastRound';
export type DirectRequestTag =
  | ThrottleTag
  | SelfTaggedEffectType
  | 'leaveRamOut'
  | UnsharedRamTag
  | 'nesting';

export type DirectInput =
  | { readonly type: 'stopAndCopy' | 'paused' | 'close' }
  | { readonly type: 'throttle'; readonly percent: number }
  | { readonly type: 'pagesFailed'; readonly error: DwcpError };

export type DirectEffect =
  | ThrottleEffect
  | NotPausedYetEffect
  | SourceEffect<never>
  | { readonly type: SelfTaggedEffectType | 'releaseDevices' };

type Effects = readonly (DirectEffect | QemuProcessEffect<DirectRequestTag>)[];

export class DirectDomainSource {
  readonly #vm: string;
  readonly #mayRunNestedGuests: boolean;
  readonly #phases: PhaseMachine<Phase>;
  readonly #unsharedRam: UnsharedRamConvergence;
  readonly #throttle = new VcpuThrottle();
  #lastRoundReport: RoundReport = { sentPages: 0, remainingBytes: 0, elapsedUs: 1, stopped: true };

  /** `mayRunNestedGuests`: the guest may start a nested guest during the migration. */
  constructor(vm: string, mayRunNestedGuests: boolean, limits: DowntimeLimits) {
    this.#unsharedRam = new UnsharedRamConvergence(limits);
    this.#vm = vm;
    this.#mayRunNestedGuests = mayRunNestedGuests;
    this.#phases = new PhaseMachine(`the direct migration of "${vm}"`, TRANSITIONS, 'copying');
  }

  step(input: DirectInput | ProcessInput<DirectRequestTag>): Effects {
    if (this.#phases.is('closed') || (this.#phases.is('failed') && input.type !== 'close')) {
      return [];
    }
    switch (input.type) {
      case 'throttle':
        return this.#throttle.set(input.percent);
      case 'stopAndCopy':
        return this.#enter(
          'leavingRamOut',
          execute('leaveRamOut', IGNORE_SHARED_RAM_COMMAND.command, IGNORE_SHARED_RAM_COMMAND.args),
        );
      case 'paused':
        // The throttle stays until now, or the VM would dirty more than the last round may carry.
        return [CANCEL_CATCH_UP, ...this.#throttle.lift(), ...this.#onPaused()];
      case 'answer':
        return this.#onReply(input.tag, input.outcome);
      case 'timer':
        if (input.tag === 'renewal') return this.#throttle.renew();
        return this.#enter('catchingUp', { type: 'round' }, QUERY_UNSHARED_PROGRESS);
      case 'pagesFailed':
        if (this.#phases.is('copying', 'copied')) return [{ type: 'fail', error: input.error }];
        return this.#fail(input.error);
      case 'event':
      case 'exited':
        return [];
      case 'close':
        return this.#enter('closed', CANCEL_CATCH_UP, ...this.#throttle.lift());
      default:
        return unreachable(input);
    }
  }

  #onPaused(): Effects {
    if (this.#phases.is('catchingUp')) return this.#enter('endingRound');
    if (this.#phases.is('pausing')) return this.#enter('lastRound', { type: 'lastRound' });
    return this.step({ type: 'pagesFailed', error: endedBeforeLastPagesError() });
  }

  #onReply(tag: DirectRequestTag, outcome: Outcome<unknown>): Effects {
    if (tag === 'throttle') return this.#throttle.onReply(outcome);
    if (tag === 'renewal') return [];
    if (tag === 'unsharedProgress' || tag === 'unsharedLimit')
      return this.#onUnsharedRamReply(tag, outcome);
    if (!outcome.ok) return this.#fail(outcome.error);
    switch (tag) {
      case 'leaveRamOut':
        return this.#enter('pausing', AWAIT_FIRST_CATCH_UP, { type: 'perform' });
      case 'round':
        if (this.#phases.is('catchingUp')) return this.#enter('pausing', AWAIT_NEXT_CATCH_UP);
        return this.#enter('lastRound', { type: 'lastRound' });
      case 'lastRound':
        this.#lastRoundReport = outcome.value as RoundReport;
        return this.#enter('sendingDevices', { type: 'releaseDevices' });
      case 'nesting': {
        const error = nestedGuestSwitchoverError(this.#vm, outcome.value);
        return error === null ? this.#completeStopAndCopy() : this.#fail(error);
      }
      default: {
        if (!this.#phases.is('sendingDevices')) return this.#fail(endedBeforeLastPagesError());
        const { staysPaused = false } = outcome.value as RoundReport;
        this.#lastRoundReport = { ...this.#lastRoundReport, staysPaused };
        if (!this.#mayRunNestedGuests) return this.#completeStopAndCopy();
        const { command, args } = QUERY_NESTING;
        return this.#enter('checkingNesting', execute('nesting', command, args));
      }
    }
  }

  #onUnsharedRamReply(tag: UnsharedRamTag, outcome: Outcome<unknown>): Effects {
    if (!this.#phases.is('pausing', 'catchingUp')) return [];
    const next = this.#unsharedRam.onReply(tag, outcome);
    return next.ok ? next.value : this.#fail(next.error);
  }

  #completeStopAndCopy(): Effects {
    return this.#enter('copied', requestSucceeded('stopAndCopy', this.#lastRoundReport));
  }

  #enter(phase: Phase, ...effects: Effects): Effects {
    this.#phases.enter(phase);
    return effects;
  }

  #fail(error: DwcpError): Effects {
    return this.#enter('failed', CANCEL_CATCH_UP, requestFailed('stopAndCopy', error));
  }
}

function endedBeforeLastPagesError(): DwcpError {
  const what = "QEMU's migration ended before dwcp had sent the VM's last pages";
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Check that no other program migrates the VM, then migrate again.',
  });
}
