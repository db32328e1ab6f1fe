/**
 * The switchover on QEMU's migration stream: pause the VM, let QEMU send the rest, and freeze QEMU
 * before the destination may commit. For post-copy the VM is only paused, because QEMU must serve
 * its pages.
 */

import type { QmpArguments } from '../../../ports/vmm/process.ts';
import { DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type QemuProcessEffect } from '../../vmm/machine.ts';
import { UNLIMITED_DOWNTIME_MS } from '../../vmm/settings.ts';
import {
  pauseCauseWhileMigrating,
  requestFailed,
  requestSucceeded,
  type SourceEffect,
  vmStillRunningError,
} from '../../vmm/source/requests.ts';
import {
  isLiveRunState,
  isPausedByDwcp,
  isPausedByMigration,
  mayBeRunning,
  refusalOfRunState,
  runStateOf,
} from '../../vmm/status.ts';

/**
 * The phases of the switchover. A request that is made in a phase is tagged with the phase's name,
 * so that its reply can be matched to it.
 */
export type SwitchoverPhase =
  | 'copying'
  /** Asking QEMU whether it has already paused the VM by itself. */
  | 'checking'
  | 'recordingPause'
  | 'pausing'
  /**
   * Asking QEMU whether our `stop` command paused the VM, or the guest shut down at the same
   * moment.
   */
  | 'attributing'
  | 'recordingOwnPause'
  | 'liftingLimit'
  | 'confirming'
  /** The VM is paused, and QEMU is sending the remaining pages and the device state. */
  | 'paused'
  | 'reconfirming'
  /** Waiting for the check that the VM's devices and drives are unchanged. */
  | 'comparing'
  | 'freezing'
  | 'frozen'
  | 'readyForPostcopy'
  | 'failed';

const PHASES_AFTER_PAUSE = ['liftingLimit', 'reconfirming'] as const;
const TRANSITIONS: Transitions<SwitchoverPhase> = {
  copying: ['checking', ...PHASES_AFTER_PAUSE],
  checking: ['recordingPause', 'recordingOwnPause', 'liftingLimit', 'failed'],
  recordingPause: ['pausing', 'failed'],
  pausing: ['attributing', 'failed'],
  attributing: ['recordingOwnPause', ...PHASES_AFTER_PAUSE, 'paused', 'failed'],
  recordingOwnPause: [...PHASES_AFTER_PAUSE, 'failed'],
  liftingLimit: ['confirming', 'failed'],
  confirming: ['paused', 'failed'],
  paused: ['reconfirming'],
  reconfirming: ['comparing', 'failed'],
  comparing: ['freezing', 'readyForPostcopy', 'failed'],
  freezing: ['frozen', 'failed'],
  frozen: [],
  readyForPostcopy: [],
  failed: [],
};

/**
 * The tags of pending requests. `lastCounts` is the query for QEMU's page counters after the VM is
 * paused, from which the final round's report is made.
 */
export type SwitchoverTag = SwitchoverPhase | 'lastCounts' | 'cause' | 'unchanged';
type Effects = readonly (QemuProcessEffect<SwitchoverTag> | SourceEffect<SwitchoverTag>)[];

export class StreamSwitchover {
  readonly #vm: string;
  readonly #phases: PhaseMachine<SwitchoverPhase>;
  #pendingRequest: 'stopAndCopy' | 'stopForPostcopy' | 'freezeForSwitchover' = 'stopAndCopy';
  #isPausedByOperator: boolean;
  #switchoverAwaitsPause: boolean;
  /** The outcome of the latest check that the VM is unchanged. Null while it is pending. */
  #checkOutcome: Outcome<unknown> | null = succeeded(undefined);

  constructor(vm: string, isPausedByOperator: boolean, switchoverAwaitsPause: boolean) {
    this.#vm = vm;
    this.#switchoverAwaitsPause = switchoverAwaitsPause;
    this.#phases = new PhaseMachine(`the switchover of "${vm}"`, TRANSITIONS, 'copying');
    this.#isPausedByOperator = isPausedByOperator;
  }

  get phase(): SwitchoverPhase {
    return this.#phases.current;
  }

  /**
   * True if something other than this migration paused or shut down the VM. It must then stay in
   * that state at the destination.
   */
  get isPausedByOperator(): boolean {
    return this.#isPausedByOperator;
  }

  /**
   * Records in the run directory that the operator or the guest has paused or resumed the VM, so
   * that dwcp does not undo it.
   */
  recordRunState(status: string, tag: SwitchoverTag = 'cause'): Effects {
    const error = refusalOfRunState(this.#vm, status);
    if (error !== null) return [{ type: 'fail', error }];
    this.#isPausedByOperator = !isLiveRunState(status);
    return [
      { type: 'recordPauseCause', tag, cause: pauseCauseWhileMigrating(this.#isPausedByOperator) },
    ];
  }

  /**
   * Handles a switchover that QEMU began before dwcp paused the VM. A QEMU that waits for a pause
   * begins at once when somebody else pauses the VM, often before that state can be read.
   */
  onQemuBeganSwitchover(status: string): Effects {
    const isUnreportedPause = this.#phases.is('copying') && !this.#isPausedByOperator;
    return isUnreportedPause && this.#switchoverAwaitsPause ? this.recordRunState(status) : [];
  }

  /** QEMU does not wait for a sleeping VM to be paused, so its switchover proves nothing now. */
  onGuestSuspended(): void {
    this.#switchoverAwaitsPause = false;
  }

  pause(request: 'stopAndCopy' | 'stopForPostcopy'): Effects {
    this.#pendingRequest = request;
    return this.#isPausedByOperator
      ? this.#continueAfterPause()
      : this.#sendCommand('checking', 'query-status');
  }

  freeze(): Effects {
    this.#pendingRequest = 'freezeForSwitchover';
    return this.#reconfirm();
  }

  onCheckDone(outcome: Outcome<unknown>): Effects {
    this.#checkOutcome = outcome;
    return this.#phases.is('comparing') ? this.#continueIfUnchanged() : [];
  }

  /**
   * Fails the switchover if the VM resumed after its final copy, which makes the destination's copy
   * stale. QEMU resumes a VM by itself when its stream breaks.
   */
  onResumed(): Effects {
    if (this.#phases.is('reconfirming', 'comparing', 'freezing'))
      return this.#fail(vmStillRunningError(this.#vm));
    const isSwitchoverReady = this.#phases.is('frozen', 'readyForPostcopy');
    return isSwitchoverReady ? [{ type: 'fail', error: vmStillRunningError(this.#vm) }] : [];
  }

  /**
   * Handles the reply to the request that the current phase made, such as a QMP command, and moves
   * on to the next phase.
   */
  onReply(outcome: Outcome<unknown>): Effects {
    if (!outcome.ok) return this.#fail(outcome.error);
    const status = runStateOf(outcome.value);
    switch (this.phase) {
      case 'checking':
        if (isPausedByMigration(status) && !this.#switchoverAwaitsPause)
          return this.#continueAfterPauseByQemu();
        if (!isLiveRunState(status)) return this.#keepVmPaused(status);
        // Record the cause before pausing, so that if the agent dies now, the next agent resumes
        // the VM.
        this.#phases.enter('recordingPause');
        return [{ type: 'recordPauseCause', tag: 'recordingPause', cause: 'stopped' }];
      case 'recordingPause':
        return this.#sendCommand('pausing', 'stop');
      case 'pausing':
        return this.#sendCommand('attributing', 'query-status');
      case 'attributing':
        // QEMU usually begins its switchover right after `stop`, and then no limit holds it back.
        if (isPausedByMigration(status) && this.#pendingRequest === 'stopAndCopy')
          return this.#enterPaused(outcome.value);
        if (isPausedByMigration(status)) return this.#continueAfterPauseByQemu();
        return isPausedByDwcp(status, 'stopped')
          ? this.#continueAfterPause()
          : this.#keepVmPaused(status);
      case 'recordingOwnPause':
        return this.#continueAfterPause();
      case 'liftingLimit':
        return this.#sendCommand('confirming', 'query-status');
      case 'confirming':
        return this.#enterPaused(outcome.value);
      case 'reconfirming':
        if (mayBeRunning(outcome.value)) return this.#fail(vmStillRunningError(this.#vm));
        this.#phases.enter('comparing');
        return this.#continueIfUnchanged();
      default:
        this.#phases.enter('frozen');
        return [requestSucceeded('freezeForSwitchover')];
    }
  }

  #keepVmPaused(status: string): Effects {
    const refusal = refusalOfRunState(this.#vm, status);
    if (refusal !== null) return this.#fail(refusal);
    this.#phases.enter('recordingOwnPause');
    return this.recordRunState(status, 'recordingOwnPause');
  }

  /**
   * Continues when QEMU paused the VM by itself. Such a QEMU resumes the VM if the stream breaks,
   * and a later `stop` does not prevent that. Only freezing the process does, so post-copy, which
   * needs a live QEMU, is refused here.
   */
  #continueAfterPauseByQemu(): Effects {
    if (this.#pendingRequest !== 'stopForPostcopy') return this.#continueAfterPause();
    const what = `cannot switch to post-copy: QEMU began the switchover of "${this.#vm}" just as post-copy was to start`;
    const hint = 'Its dirty rate has dropped, so migrate it again.';
    return this.#fail(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint }));
  }

  #continueAfterPause(): Effects {
    if (this.#pendingRequest === 'stopForPostcopy') return this.#reconfirm();
    const limit = { 'downtime-limit': UNLIMITED_DOWNTIME_MS };
    return this.#sendCommand('liftingLimit', 'migrate-set-parameters', limit);
  }

  #enterPaused(statusReply: unknown): Effects {
    if (mayBeRunning(statusReply)) return this.#fail(vmStillRunningError(this.#vm));
    this.#phases.enter('paused');
    // Once QEMU has begun its switchover the freeze is near, and the check is its longest step.
    const check = isPausedByMigration(runStateOf(statusReply)) ? this.#startCheck() : [];
    return [execute('lastCounts', 'query-migrate'), ...check];
  }

  /** A check that has already ended is repeated, because the VM may have been changed since. */
  #reconfirm(): Effects {
    const check = this.#checkOutcome === null ? [] : this.#startCheck();
    return [...this.#sendCommand('reconfirming', 'query-status'), ...check];
  }

  #startCheck(): Effects {
    this.#checkOutcome = null;
    return [{ type: 'checkUnchanged', tag: 'unchanged' }];
  }

  #continueIfUnchanged(): Effects {
    if (this.#checkOutcome === null) return [];
    if (!this.#checkOutcome.ok) return this.#fail(this.#checkOutcome.error);
    return this.#pendingRequest === 'freezeForSwitchover'
      ? this.#freeze()
      : this.#enterReadyForPostcopy();
  }

  #freeze(): Effects {
    this.#phases.enter('freezing');
    return [{ type: 'freeze', tag: 'freezing' }];
  }

  #enterReadyForPostcopy(): Effects {
    if (this.#isPausedByOperator) {
      const what = `cannot switch the migration to post-copy: "${this.#vm}" was paused by another program or by its guest`;
      const hint = 'A paused VM needs no post-copy: migrate it again.';
      return this.#fail(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint }));
    }
    this.#phases.enter('readyForPostcopy');
    return [requestSucceeded('stopForPostcopy')];
  }

  #sendCommand(phase: SwitchoverPhase, command: string, args: QmpArguments = {}): Effects {
    this.#phases.enter(phase);
    return [execute(phase, command, args)];
  }

  #fail(error: DwcpError): Effects {
    this.#phases.enter('failed');
    return [requestFailed(this.#pendingRequest, error)];
  }
}
