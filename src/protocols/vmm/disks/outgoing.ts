/**
 * The source of a migration with disks. The disks are copied in full first, because memory sent
 * meanwhile would be dirtied again. Later rounds cover disks and memory. Once the VM is paused,
 * QEMU holds back the device state until the last block is read and the memory is sent. libvirt
 * lets it go at once. That is safe too, because the destination opens its disks only to run.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type Machine, type ProcessInput, type QemuProcessEffect } from '../machine.ts';
import { migrationStatus } from '../source/requests.ts';
import { isMigrationOver, parseMigrationInfo } from '../status.ts';
import { type CopyTask, migrationEndedError } from './copy.ts';

type Phase =
  | 'opened'
  | 'signallingReady'
  | 'copyingWhole'
  | 'round'
  | 'measuring'
  | 'betweenRounds'
  | 'pausing'
  | 'awaitingSwitchover'
  | 'lastPass'
  | 'awaitingMemory'
  | 'continuing'
  | 'awaitingWritten'
  | 'copied'
  | 'checkingAllSent'
  | 'freezing'
  | 'recordingDeparture'
  | 'departed'
  | 'ended'
  | 'revoking'
  | 'resuming'
  | 'cleaning'
  | 'aborted';

/**
 * The phases that follow a failure (`ended`) or an abort (`revoking`). Every phase of the copy can
 * lead to them.
 */
const FAILURE_PHASES = ['ended', 'revoking'] as const;
const TRANSITIONS: Transitions<Phase> = {
  opened: ['signallingReady', 'copyingWhole', ...FAILURE_PHASES],
  signallingReady: ['copyingWhole', ...FAILURE_PHASES],
  copyingWhole: ['round', ...FAILURE_PHASES],
  round: ['measuring', ...FAILURE_PHASES],
  measuring: ['betweenRounds', ...FAILURE_PHASES],
  betweenRounds: ['round', 'pausing', ...FAILURE_PHASES],
  pausing: ['awaitingSwitchover', 'lastPass', ...FAILURE_PHASES],
  awaitingSwitchover: ['lastPass', ...FAILURE_PHASES],
  lastPass: ['awaitingMemory', 'continuing', 'awaitingWritten', ...FAILURE_PHASES],
  awaitingMemory: ['continuing', ...FAILURE_PHASES],
  continuing: ['awaitingWritten', ...FAILURE_PHASES],
  awaitingWritten: ['copied', ...FAILURE_PHASES],
  copied: ['checkingAllSent', ...FAILURE_PHASES],
  checkingAllSent: ['freezing', ...FAILURE_PHASES],
  freezing: ['recordingDeparture', ...FAILURE_PHASES],
  recordingDeparture: ['departed', ...FAILURE_PHASES],
  departed: [...FAILURE_PHASES],
  ended: ['revoking'],
  revoking: ['resuming'],
  resuming: ['cleaning', 'ended'],
  cleaning: ['aborted', 'ended'],
  aborted: [],
};
const PHASES_AFTER_COPY = [...FAILURE_PHASES, 'resuming', 'cleaning', 'aborted'] as const;

/** An abort's answers have their own tag, because answers to the aborted work may still arrive. */
export type OutgoingTag = 'work' | 'memory' | 'poll' | 'abort';
export type OutgoingRequest = 'round' | 'stopAndCopy' | 'freezeForSwitchover' | 'abort';
export type OutgoingInput = { readonly type: OutgoingRequest | 'close' };

export type OutgoingEffect =
  | { readonly type: 'memory'; readonly tag: OutgoingTag; readonly request: OutgoingRequest }
  /** Runs `task` on every disk. It is answered when all disks are done, or as soon as one fails. */
  | { readonly type: 'disks'; readonly tag: OutgoingTag; readonly task: CopyTask }
  | {
      readonly type: 'sendReadySignal' | 'recordDeparture' | 'revokeDeparture' | 'cleanUp';
      readonly tag: OutgoingTag;
    }
  | { readonly type: 'startDeduplication' | 'stopDeduplication' | 'closeTransfers' }
  /** Answers a `round` or `stopAndCopy` request with the statistics of the RAM transfer. */
  | { readonly type: 'report'; readonly outcome: Outcome<RoundReport> }
  | { readonly type: 'frozen' | 'aborted'; readonly outcome: Outcome<void> };

type Input = OutgoingInput | ProcessInput<OutgoingTag>;
type Effects = readonly (OutgoingEffect | QemuProcessEffect<OutgoingTag>)[];

/**
 * How often to ask whether QEMU is ready for the switchover. QEMU normally says so with an event
 * first; polling covers an event that was lost with the QMP connection.
 */
const SWITCHOVER_POLL_MS = 100;
const QUERY_MIGRATE_EFFECT = execute<OutgoingTag>('poll', 'query-migrate');

export class OutgoingDisks implements Machine<Input, Effects[number]> {
  /** The first pass over the disks is acknowledged, so QEMU's own migration may begin. */
  isFirstPassAcknowledged = false;
  readonly #phases = new PhaseMachine<Phase>('the source of disks', TRANSITIONS, 'opened');
  readonly #destinationHashesImage: boolean;
  readonly #controlsSwitchover: boolean;
  /** The type of effect that will answer the caller's pending request; null if none is pending. */
  #pendingAnswer: 'report' | 'frozen' | null = null;
  #memoryReport: RoundReport | null = null;
  #areDiskPassesWritten = false;
  #abortOutcome: Outcome<void> = succeeded(undefined);

  /**
   * `isSurveyed` is true if the destination will hash an existing image so that equal blocks can be
   * skipped. It then waits for a start signal (the cue) from this host. `controlsSwitchover` is false if
   * QEMU's switchover is not dwcp's to continue.
   */
  constructor(isSurveyed: boolean, controlsSwitchover = true) {
    this.#controlsSwitchover = controlsSwitchover;
    this.#destinationHashesImage = isSurveyed;
  }

  step(input: Input): Effects {
    if (input.type === 'abort') return this.#abort();
    if (input.type === 'answer' && input.tag === 'abort') return this.#continueAbort(input.outcome);
    if (this.#phases.is(...PHASES_AFTER_COPY)) return this.#refuse(input);
    switch (input.type) {
      case 'round':
        this.#pendingAnswer = 'report';
        if (this.isFirstPassAcknowledged) return this.#startRound();
        if (!this.#destinationHashesImage) return this.#startDiskTask('copyingWhole', 'firstPass');
        return this.#enter('signallingReady', { type: 'sendReadySignal', tag: 'work' });
      case 'stopAndCopy':
        this.#pendingAnswer = 'report';
        this.#memoryReport = null;
        // Stop sending memory pages as hashes of equal disk blocks. A hash that the destination
        // cannot resolve would add a round trip to the downtime.
        return this.#enter(
          'pausing',
          { type: 'stopDeduplication' },
          memoryMigrationEffect('stopAndCopy'),
        );
      case 'freezeForSwitchover':
        this.#pendingAnswer = 'frozen';
        return this.#startDiskTask('checkingAllSent', 'checkAllSent');
      case 'close':
        return this.#fail(migrationEndedError());
      case 'timer':
        return this.#phases.is('awaitingSwitchover') ? [QUERY_MIGRATE_EFFECT] : [];
      case 'event':
        return this.#onMigrationStatus(migrationStatus(input.event));
      case 'answer':
        if (input.tag === 'poll' && !this.#phases.is('awaitingSwitchover')) return [];
        if (!input.outcome.ok) return this.#fail(input.outcome.error);
        return this.#advance(input.tag, input.outcome.value);
      default:
        return [];
    }
  }

  /** Continues after a request of the current phase has succeeded. */
  #advance(tag: OutgoingTag, answer: unknown): Effects {
    switch (this.#phases.current) {
      case 'signallingReady':
        return this.#startDiskTask('copyingWhole', 'firstPass');
      case 'copyingWhole':
        this.isFirstPassAcknowledged = true;
        return [{ type: 'startDeduplication' }, ...this.#startRound()];
      case 'round':
        if (tag === 'memory') this.#memoryReport = answer as RoundReport;
        else this.#areDiskPassesWritten = true;
        if (this.#memoryReport === null || !this.#areDiskPassesWritten) return [];
        return this.#startDiskTask('measuring', 'measure');
      case 'measuring':
        return this.#report('betweenRounds');
      case 'pausing':
        this.#memoryReport = answer as RoundReport;
        if (!this.#controlsSwitchover) return this.#startDiskTask('lastPass', 'lastPass');
        return this.#enter('awaitingSwitchover', QUERY_MIGRATE_EFFECT);
      case 'awaitingSwitchover':
        return this.#onSwitchoverPollReply(answer);
      case 'lastPass':
      case 'awaitingMemory':
        if (tag !== 'memory') return this.#continueSwitchover();
        this.#memoryReport = answer as RoundReport;
        return this.#phases.is('awaitingMemory') ? this.#continueSwitchover() : [];
      case 'continuing':
        return this.#startDiskTask('awaitingWritten', 'awaitWritten');
      case 'awaitingWritten':
        return this.#report('copied');
      case 'checkingAllSent':
        return this.#enter('freezing', memoryMigrationEffect('freezeForSwitchover'));
      case 'freezing':
        return this.#enter('recordingDeparture', { type: 'recordDeparture', tag: 'work' });
      default:
        this.#pendingAnswer = null;
        return this.#enter('departed', { type: 'frozen', outcome: succeeded(undefined) });
    }
  }

  #startRound(): Effects {
    this.#memoryReport = null;
    this.#areDiskPassesWritten = false;
    return [memoryMigrationEffect('round'), ...this.#startDiskTask('round', 'pass')];
  }

  /**
   * On the direct path, the last pages are still under way when QEMU reaches `pre-switchover`. The
   * last disk pass then runs beside them, to save downtime.
   */
  #onMigrationStatus(status: string | null): Effects {
    if (status === 'pre-switchover' && this.#phases.is('pausing')) {
      return this.#startDiskTask('lastPass', 'lastPass');
    }
    return status !== null && this.#phases.is('awaitingSwitchover') ? [QUERY_MIGRATE_EFFECT] : [];
  }

  /** Lets QEMU send the device state. Devices read memory while they load, so the pages go first. */
  #continueSwitchover(): Effects {
    if (!this.#controlsSwitchover) return this.#startDiskTask('awaitingWritten', 'awaitWritten');
    if (this.#memoryReport === null) return this.#enter('awaitingMemory');
    const args = { state: 'pre-switchover' };
    return this.#enter('continuing', execute<OutgoingTag>('work', 'migrate-continue', args));
  }

  /**
   * Handles a `query-migrate` reply, and starts the last disk pass once QEMU is in
   * `pre-switchover`. In that state QEMU has drained its disks, still owns them, and refuses to
   * resume the VM.
   */
  #onSwitchoverPollReply(answer: unknown): Effects {
    const info = parseMigrationInfo(answer);
    if (info.status === 'pre-switchover') return this.#startDiskTask('lastPass', 'lastPass');
    if (!isMigrationOver(info))
      return [{ type: 'setTimer', tag: 'poll', afterMs: SWITCHOVER_POLL_MS }];
    const what = `QEMU's migration ended (${info.status}) before the last disk block was sent`;
    return this.#fail(
      new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
        hint: 'Check the log of the agent on the destination, then migrate again.',
      }),
    );
  }

  #report(phase: Phase): Effects {
    this.#pendingAnswer = null;
    const outcome = succeeded(this.#memoryReport as RoundReport);
    return this.#enter(phase, { type: 'report', outcome });
  }

  #fail(error: DwcpError): Effects {
    return this.#enter('ended', { type: 'closeTransfers' }, ...this.#failPendingRequest(error));
  }

  #failPendingRequest(error: DwcpError): Effects {
    const type = this.#pendingAnswer;
    this.#pendingAnswer = null;
    return type === null ? [] : [{ type, outcome: failed<never>(error) }];
  }

  /** Handles input after the migration has ended: requests fail, and late answers are dropped. */
  #refuse({ type }: Input): Effects {
    const outcome = failed<never>(migrationEndedError());
    if (type === 'round' || type === 'stopAndCopy') return [{ type: 'report', outcome }];
    return type === 'freezeForSwitchover' ? [{ type: 'frozen', outcome }] : [];
  }

  /**
   * Aborts the migration. The source's disk images may already be marked as out of date, so those
   * marks are removed before the VM resumes. A second request meanwhile gets the same answer as the
   * first.
   */
  #abort(): Effects {
    if (this.#phases.is('aborted')) return [{ type: 'aborted', outcome: succeeded(undefined) }];
    if (this.#phases.is('revoking', 'resuming', 'cleaning')) return [];
    const revoke = { type: 'revokeDeparture', tag: 'abort' } as const;
    return this.#enter(
      'revoking',
      { type: 'closeTransfers' },
      revoke,
      ...this.#failPendingRequest(migrationEndedError()),
    );
  }

  #continueAbort(outcome: Outcome<unknown>): Effects {
    if (this.#phases.is('revoking')) {
      // Resume the VM even if its images could not be marked as current again. The error is
      // reported at the end.
      this.#abortOutcome = outcome.ok ? succeeded(undefined) : outcome;
      return this.#enter('resuming', { type: 'memory', tag: 'abort', request: 'abort' });
    }
    if (this.#phases.is('resuming')) {
      if (!outcome.ok) return this.#enter('ended', { type: 'aborted', outcome });
      return this.#enter('cleaning', { type: 'cleanUp', tag: 'abort' });
    }
    // Ignore a failure to stop the NBD server: the VM runs, and the next migration cleans up.
    const answer = { type: 'aborted', outcome: this.#abortOutcome } as const;
    return this.#enter(answer.outcome.ok ? 'aborted' : 'ended', answer);
  }

  #startDiskTask(phase: Phase, task: CopyTask): Effects {
    return this.#enter(phase, { type: 'disks', tag: 'work', task });
  }

  #enter(phase: Phase, ...effects: Effects): Effects {
    this.#phases.enter(phase);
    return effects;
  }
}

function memoryMigrationEffect(request: OutgoingRequest): OutgoingEffect {
  return { type: 'memory', tag: 'memory', request };
}
