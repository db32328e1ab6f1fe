/**
 * Tracks whether a QEMU's VM runs on this host outside a switchover. It resumes a VM that a
 * migration paused, however long QEMU takes to answer, but never one that its operator or its guest
 * paused.
 */
import type { PauseCause } from '../../../ports/vmm/process.ts';
import { unreachable } from '../../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { isRefusal } from '../../migration/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type ProcessInput, type QemuProcessEffect } from '../../vmm/machine.ts';
import {
  isMigrationOver,
  isPausedByDwcp,
  parseMigrationInfo,
  runStateOf,
} from '../../vmm/status.ts';

const MIGRATION_POLL_INTERVAL_MS = 10;
/** A migration that has not ended after this many polls is cancelled again. */
const POLLS_PER_CANCEL_ATTEMPT = 1_000;
const RESUME_RETRY_MS = 1_000;

/**
 * The steps of resuming a VM after a migration. Each is also the tag of the answer or timer that it
 * waits for.
 */
export type RunStateTag = 'querying' | 'cancelling' | 'waiting' | 'deciding' | 'resuming';

type Phase =
  /** No migration controls the VM, and that fact is recorded on disk. */
  | 'settled'
  /**
   * No migration controls the VM, but that is not recorded on disk yet, because an agent died or
   * the disk was full.
   */
  | 'unsettled'
  /** An outgoing migration controls the VM. */
  | 'outgoing'
  | RunStateTag
  /** The process has exited, or this agent no longer manages it. */
  | 'gone';

const IDLE_PHASES = ['settled', 'unsettled', 'outgoing', 'querying', 'gone'] as const;
const TRANSITIONS: Transitions<Phase> = {
  settled: IDLE_PHASES,
  unsettled: IDLE_PHASES,
  outgoing: IDLE_PHASES,
  querying: ['cancelling', 'waiting', 'deciding', 'unsettled', 'gone'],
  cancelling: ['waiting', 'unsettled', 'gone'],
  waiting: ['querying', 'gone'],
  deciding: ['resuming', 'waiting', 'unsettled', 'gone'],
  resuming: ['waiting', 'unsettled', 'gone'],
  gone: [],
};

export type RunStateInput =
  /**
   * Resumes the VM if a migration paused it. Precondition: no other host may run the VM. `cause`
   * says who paused the VM, as recorded on disk.
   */
  | { readonly type: 'reclaim'; readonly cause: PauseCause }
  | { readonly type: 'beginOutgoing' }
  /**
   * Reports an attempt to record in the run directory that no migration controls the VM. `isDone`
   * is true if it succeeded.
   */
  | { readonly type: 'settleAttempted'; readonly isDone: boolean }
  /**
   * The agent has polled the VM's state: whether it runs, and who is recorded as having paused it.
   */
  | { readonly type: 'polled'; readonly runs: boolean; readonly cause: PauseCause }
  | { readonly type: 'killing' | 'detached' };

export type RunStateEffect =
  /** Completes every pending request to resume the VM (`reclaim`). */
  | { readonly type: 'reclaimed'; readonly outcome: Outcome<void> }
  /**
   * Records on disk that no migration controls the VM. The result comes back as the input
   * `settleAttempted`.
   */
  | { readonly type: 'settle' }
  | { readonly type: 'restoreSettings' }
  /** Checks whether the process has exited, which no event reports while we are disconnected. */
  | { readonly type: 'checkExit' }
  /** The error is null when dwcp killed the process. */
  | { readonly type: 'reportExit'; readonly error: DwcpError | null };

type Effects = readonly (RunStateEffect | QemuProcessEffect<RunStateTag>)[];

export class RunStateTracker {
  readonly #vm: string;
  readonly #phases: PhaseMachine<Phase>;
  #pauseCause: PauseCause;
  /** Polls of QEMU's migration since it was last cancelled. */
  #pollsSinceCancel = 0;
  #isKillRequested = false;
  /** Why the phase is `gone`. */
  #qemuGoneError: DwcpError | null = null;

  constructor(vm: string, cause: PauseCause) {
    this.#vm = vm;
    this.#pauseCause = cause;
    const initialPhase = cause === 'stopped' ? 'unsettled' : 'settled';
    this.#phases = new PhaseMachine(`the run state of "${vm}"`, TRANSITIONS, initialPhase);
  }

  /**
   * True while the VM is being resumed after a migration. No new migration may start meanwhile,
   * because resuming would cancel it and undo its pause.
   */
  get isResumingAfterMigration(): boolean {
    return this.#phases.is('querying', 'cancelling', 'waiting', 'deciding', 'resuming');
  }

  step(input: RunStateInput | ProcessInput<RunStateTag>): Effects {
    switch (input.type) {
      case 'reclaim':
        return this.#beginResumeAfterMigration(input.cause);
      case 'answer':
        return this.#phases.is(input.tag) ? this.#onReply(input.tag, input.outcome) : [];
      case 'timer':
        return this.#phases.is('waiting') ? this.#sendCommand('querying', 'query-migrate') : [];
      case 'beginOutgoing':
        return this.#enterIdlePhase('outgoing');
      case 'settleAttempted':
        return this.#enterIdlePhase(input.isDone ? 'settled' : 'unsettled');
      case 'polled':
        if (input.runs && this.#phases.is('unsettled')) return [{ type: 'settle' }];
        // Restore QEMU's original migration settings, unless a migration still has the VM paused.
        // In that case, wait until the replicated log has decided where the VM runs.
        return input.runs || input.cause === 'own' ? [{ type: 'restoreSettings' }] : [];
      case 'event': {
        // QEMU's settings can be restored only after its migration has ended, which in post-copy is
        // long after the VM resumed here. So try again on each migration event.
        const mayRestoreSettings = input.event.name === 'MIGRATION' && this.#phases.is('settled');
        return mayRestoreSettings ? [{ type: 'restoreSettings' }] : [];
      }
      case 'killing':
        this.#isKillRequested = true;
        return [];
      case 'detached':
        return this.#enterGone(
          new DwcpError(
            'ERR_DWCP_CLOSED',
            `the operation was interrupted: this agent no longer manages "${this.#vm}" and has disconnected from its QEMU`,
            {
              hint: 'The VM was migrated or released with "dwcp vm release", or the agent is stopping. See: dwcp vm list',
            },
          ),
        );
      case 'exited':
        return [
          { type: 'reportExit', error: this.#isKillRequested ? null : input.error },
          ...this.#enterGone(input.error),
        ];
      default:
        return unreachable(input);
    }
  }

  #beginResumeAfterMigration(cause: PauseCause): Effects {
    if (this.#qemuGoneError !== null)
      return [{ type: 'reclaimed', outcome: failed(this.#qemuGoneError) }];
    if (this.isResumingAfterMigration) return [];
    this.#pauseCause = cause;
    this.#pollsSinceCancel = 0;
    return [{ type: 'thaw' }, ...this.#sendCommand('querying', 'query-migrate')];
  }

  #onReply(tag: RunStateTag, outcome: Outcome<unknown>): Effects {
    if (!outcome.ok) return isRefusal(outcome.error) ? this.#finish(outcome) : this.#retryResume();
    switch (tag) {
      case 'querying':
        // QEMU refuses to run a VM until its migration has ended.
        if (isMigrationOver(parseMigrationInfo(outcome.value)))
          return this.#sendCommand('deciding', 'query-status');
        if (this.#pollsSinceCancel++ % POLLS_PER_CANCEL_ATTEMPT > 0)
          return this.#wait(MIGRATION_POLL_INTERVAL_MS);
        return this.#sendCommand('cancelling', 'migrate_cancel');
      case 'cancelling':
        return this.#wait(MIGRATION_POLL_INTERVAL_MS);
      case 'deciding':
        return this.#resumeIfPausedByUs(runStateOf(outcome.value));
      default:
        return this.#finish(succeeded(undefined));
    }
  }

  #resumeIfPausedByUs(status: string): Effects {
    // QEMU reports a failed migration before it leaves this state, and refuses `cont` until it has.
    if (status === 'finish-migrate' && this.#pollsSinceCancel++ < POLLS_PER_CANCEL_ATTEMPT)
      return this.#wait(MIGRATION_POLL_INTERVAL_MS);
    if (isPausedByDwcp(status, this.#pauseCause)) return this.#sendCommand('resuming', 'cont');
    return this.#finish(succeeded(undefined));
  }

  /**
   * Starts the resume over after a timeout or a lost connection. A timeout is not a refusal: a QEMU
   * with a lost destination or slow disks may not answer for minutes.
   */
  #retryResume(): Effects {
    this.#pollsSinceCancel = 0;
    return [...this.#wait(RESUME_RETRY_MS), { type: 'checkExit' }];
  }

  #sendCommand(step: RunStateTag, command: string): Effects {
    this.#phases.enter(step);
    return [execute(step, command)];
  }

  #wait(afterMs: number): Effects {
    this.#phases.enter('waiting');
    return [{ type: 'setTimer', tag: 'waiting', afterMs }];
  }

  #finish(outcome: Outcome<void>): Effects {
    this.#phases.enter('unsettled');
    return [{ type: 'reclaimed', outcome }];
  }

  #enterIdlePhase(phase: 'settled' | 'unsettled' | 'outgoing'): Effects {
    if (!this.isResumingAfterMigration && !this.#phases.is('gone')) this.#phases.enter(phase);
    return [];
  }

  #enterGone(error: DwcpError): Effects {
    if (this.#phases.is('gone')) return [];
    this.#phases.enter('gone');
    this.#qemuGoneError = error;
    return [
      { type: 'cancelTimer', tag: 'waiting' },
      { type: 'reclaimed', outcome: failed(error) },
    ];
  }
}
