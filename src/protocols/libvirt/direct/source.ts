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
import {
  isPauseWaitInput,
  PauseWait,
  type PauseWaitEffect,
  type PauseWaitTag,
} from '../../vmm/source/await-pause.ts';
import { nestedGuestSwitchoverError, QUERY_NESTING } from '../../vmm/source/nesting.ts';
import { requestFailed, requestSucceeded, type SourceEffect } from '../../vmm/source/requests.ts';
import type { DowntimeLimits } from '../../vmm/source/unshared-ram.ts';

/** Set as late as possible, because `virsh managedsave` would leave the RAM out too. */
const IGNORE_SHARED_RAM_COMMAND = setCapabilitiesCommand({ 'x-ignore-shared': true });

type Phase =
  | 'copying'
  | 'leavingRamOut'
  | 'pausing'
  /** The VM is paused, and a round that began while it ran may not have ended yet. */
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
  pausing: ['endingRound', ...TERMINAL_PHASES],
  endingRound: ['lastRound', ...TERMINAL_PHASES],
  lastRound: ['sendingDevices', ...TERMINAL_PHASES],
  sendingDevices: ['checkingNesting', 'copied', ...TERMINAL_PHASES],
  checkingNesting: ['copied', ...TERMINAL_PHASES],
  copied: ['closed'],
  failed: ['closed'],
  closed: [],
};

/** The effects that are answered under their own name. */
type SelfTaggedEffectType = 'perform' | 'lastRound';
export type DirectRequestTag = PauseWaitTag | SelfTaggedEffectType | 'leaveRamOut' | 'nesting';

export type DirectInput =
  | { readonly type: 'stopAndCopy' | 'paused' | 'close' }
  | { readonly type: 'throttle'; readonly percent: number }
  | { readonly type: 'pagesFailed'; readonly error: DwcpError };

export type DirectEffect =
  | PauseWaitEffect
  | SourceEffect<never>
  | { readonly type: SelfTaggedEffectType | 'releaseDevices' };

type Effects = readonly (DirectEffect | QemuProcessEffect<DirectRequestTag>)[];

export class DirectDomainSource {
  readonly #vm: string;
  readonly #mayRunNestedGuests: boolean;
  readonly #phases: PhaseMachine<Phase>;
  readonly #pauseWait: PauseWait<Effects[number]>;
  #lastRoundReport: RoundReport = { sentPages: 0, remainingBytes: 0, elapsedUs: 1, stopped: true };

  /** `mayRunNestedGuests`: the guest may start a nested guest during the migration. */
  constructor(vm: string, mayRunNestedGuests: boolean, limits: DowntimeLimits) {
    this.#pauseWait = new PauseWait(limits, {
      onQuiet: () => this.#enter('lastRound', { type: 'lastRound' }),
      onFailure: (error) => this.#fail(error),
    });
    this.#vm = vm;
    this.#mayRunNestedGuests = mayRunNestedGuests;
    this.#phases = new PhaseMachine(`the direct migration of "${vm}"`, TRANSITIONS, 'copying');
  }

  step(input: DirectInput | ProcessInput<DirectRequestTag>): Effects {
    if (this.#phases.is('closed') || (this.#phases.is('failed') && input.type !== 'close')) {
      return [];
    }
    if (isPauseWaitInput(input)) return this.#pauseWait.step(input);
    switch (input.type) {
      case 'throttle':
        return this.#pauseWait.throttle.set(input.percent);
      case 'stopAndCopy':
        return this.#enter(
          'leavingRamOut',
          execute('leaveRamOut', IGNORE_SHARED_RAM_COMMAND.command, IGNORE_SHARED_RAM_COMMAND.args),
        );
      case 'paused':
        return this.#onPaused();
      case 'answer':
        return this.#onReply(input.tag, input.outcome);
      case 'pagesFailed':
        if (this.#phases.is('copying', 'copied')) return [{ type: 'fail', error: input.error }];
        return this.#fail(input.error);
      case 'timer':
      case 'event':
      case 'exited':
        return [];
      case 'close':
        return this.#enter('closed', this.#pauseWait.cancel(), ...this.#pauseWait.throttle.lift());
      default:
        return unreachable(input);
    }
  }

  #onPaused(): Effects {
    if (!this.#phases.is('pausing'))
      return this.step({ type: 'pagesFailed', error: endedBeforeLastPagesError() });
    this.#phases.enter('endingRound');
    return this.#pauseWait.onPaused();
  }

  #onReply(tag: DirectRequestTag, outcome: Outcome<unknown>): Effects {
    if (!outcome.ok) return this.#fail(outcome.error);
    switch (tag) {
      case 'leaveRamOut':
        return this.#enter('pausing', this.#pauseWait.begin(), { type: 'perform' });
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

  #completeStopAndCopy(): Effects {
    return this.#enter('copied', requestSucceeded('stopAndCopy', this.#lastRoundReport));
  }

  #enter(phase: Phase, ...effects: Effects): Effects {
    this.#phases.enter(phase);
    return effects;
  }

  #fail(error: DwcpError): Effects {
    return this.#enter('failed', this.#pauseWait.cancel(), requestFailed('stopAndCopy', error));
  }
}

function endedBeforeLastPagesError(): DwcpError {
  const what = "QEMU's migration ended before dwcp had sent the VM's last pages";
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Check that no other program migrates the VM, then migrate again.',
  });
}
