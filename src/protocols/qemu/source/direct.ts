/**
 * The source's switchover when dwcp copies the shared RAM itself and QEMU's stream carries only the
 * device state. Any order other than this one loses writes:
 *
 * 1. Pre-copy rounds.
 * 2. QEMU pauses the VM, drains its disks and waits. A guest that has run nested guests fails here.
 * 3. The last dirty scan, and the last pages. The last blocks of copied disks go at the same time.
 * 4. The device state.
 * 5. Freeze the process.
 */

import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { QmpArguments, QmpEvent } from '../../../ports/vmm/process.ts';
import { unreachable } from '../../../util/assert.ts';
import { type DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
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
import {
  migrationStatus,
  pauseCauseWhileMigrating,
  qemuMigrationFailedError,
  requestFailed,
  requestSucceeded,
  type SourceEffect,
  vmStillRunningError,
} from '../../vmm/source/requests.ts';
import type { DowntimeLimits } from '../../vmm/source/unshared-ram.ts';
import {
  isLiveRunState,
  isPausedByMigration,
  mayBeRunning,
  refusalOfRunState,
  runStateOf,
} from '../../vmm/status.ts';

const HANG_POLL_INTERVAL_MS = 5_000;
/**
 * Makes QEMU skip the shared RAM. Set as late as possible, because a `savevm` would skip it too.
 */
const IGNORE_SHARED_RAM_COMMAND = setCapabilitiesCommand({
  'x-ignore-shared': true,
  'pause-before-switchover': true,
});

/**
 * The phases of the switchover. A request that a phase waits for is tagged with that phase's name.
 */
type Phase =
  | 'copying'
  /**
   * Querying the VM again, because an operator may have paused it or plugged in a device during
   * pre-copy.
   */
  | 'checking'
  | 'recordingCause'
  | 'leavingRamOut'
  /** QEMU's migration has been started, and has not reached `pre-switchover` yet. */
  | 'pausing'
  /** The VM is paused, and a round that began while it ran may not have ended yet. */
  | 'endingRound'
  | 'checkingNesting'
  | 'lastRound'
  | 'continuing'
  | 'sendingDevices'
  | 'confirming'
  | 'freezing'
  | 'frozen'
  | 'failed'
  | 'closed';

const FINAL_PHASES = ['failed', 'closed'] as const;
const TRANSITIONS: Transitions<Phase> = {
  copying: ['checking', 'closed'],
  checking: ['recordingCause', 'leavingRamOut', ...FINAL_PHASES],
  recordingCause: ['leavingRamOut', ...FINAL_PHASES],
  leavingRamOut: ['pausing', ...FINAL_PHASES],
  pausing: ['endingRound', ...FINAL_PHASES],
  endingRound: ['checkingNesting', 'lastRound', ...FINAL_PHASES],
  checkingNesting: ['lastRound', ...FINAL_PHASES],
  lastRound: ['continuing', 'sendingDevices', ...FINAL_PHASES],
  continuing: ['sendingDevices', ...FINAL_PHASES],
  sendingDevices: ['confirming', 'closed'],
  confirming: ['freezing', ...FINAL_PHASES],
  freezing: ['frozen', ...FINAL_PHASES],
  frozen: ['closed'],
  failed: ['closed'],
  closed: [],
};

export type DirectTag =
  | Phase
  | PauseWaitTag
  | 'migrate'
  | 'runState'
  | 'pauseCause'
  | 'sideCheck'
  | 'watch'
  | 'whyEnded';

export type DirectInput =
  | { readonly type: 'stopAndCopy' | 'freezeForSwitchover' | 'close' }
  | { readonly type: 'throttle'; readonly percent: number }
  | { readonly type: 'carrierFailed'; readonly error: DwcpError };

export type DirectEffect =
  | PauseWaitEffect
  /** Scans and sends the last pages. Answered with their `RoundReport`. */
  | { readonly type: 'lastRound'; readonly tag: DirectTag }
  /**
   * Checks that QEMU will skip the shared RAM, which dwcp copies itself. Fails if QEMU would send
   * it.
   */
  | { readonly type: 'checkRamLeftOut'; readonly tag: DirectTag };

type Effects = readonly (QemuProcessEffect<DirectTag> | SourceEffect<DirectTag> | DirectEffect)[];

const SET_HANG_POLL_TIMER = {
  type: 'setTimer',
  tag: 'watch',
  afterMs: HANG_POLL_INTERVAL_MS,
} as const;
const CANCEL_HANG_POLL = { type: 'cancelTimer', tag: 'watch' } as const;

export interface DirectOptions {
  readonly limits: DowntimeLimits;
  /** Where QEMU writes the device state. */
  readonly socketPath: string;
  /** Disks are copied too, so `OutgoingDisks` lets QEMU continue once it has read their last blocks. */
  readonly copiesDisks: boolean;
  /** The guest may start a nested guest during the migration. */
  readonly mayRunNestedGuest: boolean;
}

export class DirectSource {
  readonly #vm: string;
  readonly #options: DirectOptions;
  readonly #phases: PhaseMachine<Phase>;
  readonly #pauseWait: PauseWait<Effects[number]>;
  #isPausedByOperator: boolean;
  #lastRoundReport: RoundReport = { sentPages: 0, remainingBytes: 0, elapsedUs: 1, stopped: true };
  /**
   * The outcome of a check that runs concurrently with a phase to save downtime. Null while it is
   * pending.
   */
  #concurrentCheckOutcome: Outcome<unknown> | null = succeeded(undefined);
  /**
   * The current phase is done, and the next one waits only for the concurrent check in
   * `#concurrentCheckOutcome`.
   */
  #awaitsConcurrentCheck = false;
  #finalMigrationStatus = '';

  constructor(vm: string, isPausedByOperator: boolean, options: DirectOptions) {
    this.#vm = vm;
    this.#options = options;
    this.#pauseWait = new PauseWait(options.limits, {
      onQuiet: () => this.#onQuiet(),
      onFailure: (error) => this.#fail(error),
    });
    this.#isPausedByOperator = isPausedByOperator;
    this.#phases = new PhaseMachine(`the direct migration of "${vm}"`, TRANSITIONS, 'copying');
  }

  step(input: DirectInput | ProcessInput<DirectTag>): Effects {
    // After an abort no answer may lead to a further command, which could pause the VM again.
    if (this.#phases.is('closed')) return [];
    if (isPauseWaitInput(input)) return this.#pauseWait.step(input);
    switch (input.type) {
      case 'throttle':
        return this.#pauseWait.throttle.set(input.percent);
      case 'stopAndCopy':
        return [
          ...this.#sendCommand('checking', 'query-status'),
          this.#startConcurrentCheck('checkUnchanged'),
        ];
      case 'freezeForSwitchover':
        return [
          ...this.#sendCommand('confirming', 'query-status'),
          ...this.#checkUnchangedAtFreeze(),
        ];
      case 'answer':
        return this.#onReply(input.tag, input.outcome);
      case 'timer':
        // Poll QEMU while waiting for it to pause the VM. A hung QEMU sends no event, so only a
        // command that times out reveals the hang.
        return [SET_HANG_POLL_TIMER, execute('watch', 'query-status')];
      case 'event':
        return this.#onQmpEvent(input.event);
      case 'carrierFailed':
        return this.#onUnsolicitedError(input.error);
      case 'exited':
        return [];
      case 'close':
        this.#phases.enter('closed');
        return [CANCEL_HANG_POLL, this.#pauseWait.cancel(), ...this.#pauseWait.throttle.lift()];
      default:
        return unreachable(input);
    }
  }

  #onReply(tag: DirectTag, outcome: Outcome<unknown>): Effects {
    switch (tag) {
      case 'runState':
        return outcome.ok ? this.#onRunStateChanged(runStateOf(outcome.value)) : [];
      case 'migrate':
      case 'pauseCause':
        return outcome.ok ? [] : this.#onUnsolicitedError(outcome.error);
      case 'watch':
        return outcome.ok || !this.#isPausing ? [] : this.#fail(outcome.error);
      case 'whyEnded':
        return this.#onUnsolicitedError(
          qemuMigrationFailedError(this.#finalMigrationStatus, outcome),
        );
      case 'sideCheck':
        this.#concurrentCheckOutcome = outcome;
        return this.#awaitsConcurrentCheck ? this.#continueIfCheckPassed() : [];
      default:
        if (tag !== this.#phases.current) return [];
        return outcome.ok ? this.#advance(outcome.value) : this.#fail(outcome.error);
    }
  }

  #advance(answer: unknown): Effects {
    switch (this.#phases.current) {
      case 'checking': {
        const refusal = refusalOfRunState(this.#vm, runStateOf(answer));
        if (refusal !== null) return this.#fail(refusal);
        if (isPausedByMigration(runStateOf(answer))) return this.#continueIfCheckPassed();
        this.#isPausedByOperator = !isLiveRunState(runStateOf(answer));
        this.#phases.enter('recordingCause');
        return [
          {
            type: 'recordPauseCause',
            tag: 'recordingCause',
            cause: pauseCauseWhileMigrating(this.#isPausedByOperator),
          },
        ];
      }
      case 'leavingRamOut':
        this.#phases.enter('pausing');
        return [
          this.#pauseWait.begin(),
          execute('migrate', 'migrate', { uri: `unix:${this.#options.socketPath}` }),
        ];
      case 'checkingNesting': {
        const error = nestedGuestSwitchoverError(this.#vm, answer);
        return error === null ? this.#beginLastRound() : this.#fail(error);
      }
      case 'lastRound':
        this.#lastRoundReport = answer as RoundReport;
        return this.#continueIfCheckPassed();
      case 'continuing':
        // The freeze is near, and this check is its longest step.
        return [this.#startConcurrentCheck('checkUnchanged'), ...this.#onFinalCopyDone()];
      case 'confirming':
        return mayBeRunning(answer)
          ? this.#fail(vmStillRunningError(this.#vm))
          : this.#continueIfCheckPassed();
      case 'freezing':
        this.#phases.enter('frozen');
        return [requestSucceeded('freezeForSwitchover')];
      default:
        return this.#continueIfCheckPassed();
    }
  }

  #onRunStateChanged(runState: string): Effects {
    if (isPausedByMigration(runState) || this.#phases.is('failed')) return [];
    this.#isPausedByOperator = !isLiveRunState(runState);
    const cause = pauseCauseWhileMigrating(this.#isPausedByOperator);
    return [{ type: 'recordPauseCause', tag: 'pauseCause', cause }];
  }

  #onQuiet(): Effects {
    return this.#options.mayRunNestedGuest
      ? this.#sendCommand('checkingNesting', QUERY_NESTING.command, QUERY_NESTING.args)
      : this.#beginLastRound();
  }

  #beginLastRound(): Effects {
    this.#phases.enter('lastRound');
    return [this.#startConcurrentCheck('checkRamLeftOut'), { type: 'lastRound', tag: 'lastRound' }];
  }

  #continueIfCheckPassed(): Effects {
    const check = this.#concurrentCheckOutcome;
    this.#awaitsConcurrentCheck = check === null;
    if (check === null) return [];
    if (!check.ok) return this.#fail(check.error);
    if (this.#phases.is('checking', 'recordingCause')) {
      return [
        SET_HANG_POLL_TIMER,
        ...this.#sendCommand(
          'leavingRamOut',
          IGNORE_SHARED_RAM_COMMAND.command,
          IGNORE_SHARED_RAM_COMMAND.args,
        ),
      ];
    }
    if (this.#phases.is('lastRound')) {
      if (this.#options.copiesDisks) return this.#onFinalCopyDone();
      return this.#sendCommand('continuing', 'migrate-continue', { state: 'pre-switchover' });
    }
    this.#phases.enter('freezing');
    return [{ type: 'freeze', tag: 'freezing' }];
  }

  #onFinalCopyDone(): Effects {
    this.#phases.enter('sendingDevices');
    return [
      requestSucceeded('stopAndCopy', {
        ...this.#lastRoundReport,
        staysPaused: this.#isPausedByOperator,
      }),
    ];
  }

  /** A check that has already passed is repeated, because the VM may have been changed since. */
  #checkUnchangedAtFreeze(): Effects {
    return this.#concurrentCheckOutcome?.ok ? [this.#startConcurrentCheck('checkUnchanged')] : [];
  }

  #onQmpEvent(event: QmpEvent): Effects {
    // Only the run state tells an operator's pause from that of QEMU's migration.
    if (this.#isPausing && (event.name === 'STOP' || event.name === 'RESUME'))
      return [execute('runState', 'query-status')];
    if (event.name === 'RESUME') return this.#onResumed();
    const status = migrationStatus(event);
    if (status === 'pre-switchover' && this.#phases.is('pausing')) {
      this.#phases.enter('endingRound');
      return [CANCEL_HANG_POLL, ...this.#pauseWait.onPaused()];
    }
    if (status !== 'failed' && status !== 'cancelled') return [];
    this.#finalMigrationStatus = status;
    return [execute('whyEnded', 'query-migrate')];
  }

  /**
   * Fails the switchover if the VM resumed after its final copy, which makes the destination's copy
   * stale. QEMU resumes a VM by itself when its migration fails.
   */
  #onResumed(): Effects {
    if (this.#phases.is('confirming', 'freezing')) return this.#fail(vmStillRunningError(this.#vm));
    return this.#phases.is('frozen')
      ? [{ type: 'fail', error: vmStillRunningError(this.#vm) }]
      : [];
  }

  get #isPausing(): boolean {
    return this.#phases.is('leavingRamOut', 'pausing');
  }

  #startConcurrentCheck(type: 'checkUnchanged' | 'checkRamLeftOut'): Effects[number] {
    this.#concurrentCheckOutcome = null;
    return { type, tag: 'sideCheck' };
  }

  #sendCommand(phase: Phase, command: string, args: QmpArguments = {}): Effects {
    this.#phases.enter(phase);
    return [execute(phase, command, args)];
  }

  /**
   * Handles an error that is not the answer to a command. While we wait for QEMU to pause the VM,
   * it fails the pending request, because nothing else would end that wait. In other phases it is
   * reported separately.
   */
  #onUnsolicitedError(error: DwcpError): Effects {
    return this.#isPausing ? this.#fail(error) : [{ type: 'fail', error }];
  }

  #fail(error: DwcpError): Effects {
    const request = this.#phases.is('confirming', 'freezing')
      ? 'freezeForSwitchover'
      : 'stopAndCopy';
    this.#phases.enter('failed');
    this.#awaitsConcurrentCheck = false;
    return [CANCEL_HANG_POLL, this.#pauseWait.cancel(), requestFailed(request, error)];
  }
}
