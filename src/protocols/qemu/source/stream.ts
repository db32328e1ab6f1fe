/**
 * The source's state machine for a migration through QEMU's own migration stream. QEMU finds the
 * dirty pages and writes them to the agent's socket. The state machine watches QEMU, and passes
 * each input to the code for pre-copy rounds, switchover or post-copy.
 */

import type { QmpEvent } from '../../../ports/vmm/process.ts';
import { assert, unreachable } from '../../../util/assert.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { execute, type ProcessInput, type QemuProcessEffect } from '../../vmm/machine.ts';
import type { StreamRoute } from '../../vmm/source/data-path.ts';
import {
  migrationStatus,
  qemuMigrationFailedError,
  requestFailed,
  requestSucceeded,
  type SourceEffect,
} from '../../vmm/source/requests.ts';
import {
  type RoundsTag,
  StreamRounds,
  type StreamTransportEffect,
  type TransportMeasurement,
} from '../../vmm/source/stream-rounds.ts';
import { type ThrottleEffect, type ThrottleTag, VcpuThrottle } from '../../vmm/source/throttle.ts';
import {
  isPausedByMigration,
  type MigrationInfo,
  parseMigrationInfo,
  runStateOf,
} from '../../vmm/status.ts';
import { type PostcopyTag, SourcePostcopy } from './postcopy.ts';
import { StreamSwitchover, type SwitchoverTag } from './stream-switchover.ts';

const PROGRESS_POLL_INTERVAL_MS = 100;

export interface StreamOptions {
  readonly socketPath: string;
  readonly route: StreamRoute;
  /** The VM runs, and QEMU will not begin the switchover until somebody pauses it. */
  readonly waitsForPause?: boolean;
}

export type StreamTag =
  | RoundsTag
  | SwitchoverTag
  | PostcopyTag
  | ThrottleTag
  | 'migrate'
  | 'sample'
  | 'runState'
  | 'whyEnded';

export type StreamInput =
  | { readonly type: 'round' | 'stopAndCopy'; readonly nowUs: number }
  | {
      readonly type:
        | 'opened'
        | 'freezeForSwitchover'
        | 'stopForPostcopy'
        | 'postcopy'
        | 'drained'
        | 'close';
    }
  | { readonly type: 'throttle'; readonly percent: number }
  | { readonly type: 'measured'; readonly measurement: TransportMeasurement }
  | { readonly type: 'carrierFailed'; readonly error: DwcpError };

type Effects = readonly (
  | QemuProcessEffect<StreamTag>
  | SourceEffect<StreamTag>
  | StreamTransportEffect
  | ThrottleEffect
)[];

const SET_PROGRESS_POLL_TIMER = {
  type: 'setTimer',
  tag: 'sample',
  afterMs: PROGRESS_POLL_INTERVAL_MS,
} as const;
const CANCEL_PROGRESS_POLL_TIMER = { type: 'cancelTimer', tag: 'sample' } as const;

export class StreamSource {
  readonly #socketPath: string;
  readonly #rounds: StreamRounds;
  readonly #switchover: StreamSwitchover;
  readonly #postcopy = new SourcePostcopy();
  readonly #throttle = new VcpuThrottle();
  #hasStarted = false;
  #pauseRequestedUs = 0;
  #isProgressQueryPending = false;
  /** QEMU's passes over the memory since the VM was paused. Null unless that pause was seen. */
  #passesSincePause: number | null = null;
  /**
   * The last `query-status` failed. No event will prompt another, so it is repeated on the sampling
   * timer.
   */
  #isRunStateStale = false;
  #finalMigrationStatus = '';
  #isClosed = false;

  constructor(vm: string, isPausedByOperator: boolean, options: StreamOptions) {
    this.#socketPath = options.socketPath;
    this.#rounds = new StreamRounds(options.route);
    this.#switchover = new StreamSwitchover(vm, isPausedByOperator, options.waitsForPause ?? false);
  }

  /** The latest answer to `query-migrate`. */
  get info(): MigrationInfo {
    return this.#rounds.info;
  }

  step(input: StreamInput | ProcessInput<StreamTag>): Effects {
    // After an abort no answer may lead to a further command, which could pause the VM again.
    if (this.#isClosed) return [];
    switch (input.type) {
      case 'opened':
        return [SET_PROGRESS_POLL_TIMER];
      case 'round':
        return [...this.#startMigrationOnce(), ...this.#rounds.begin(input.nowUs)];
      case 'throttle':
        return this.#throttle.set(input.percent);
      case 'drained':
        return this.#rounds.onDrained();
      case 'measured':
        return this.#onMeasurement(input.measurement);
      case 'stopAndCopy':
        this.#pauseRequestedUs = input.nowUs;
        return [{ type: 'readToEnd' }, ...this.#switchover.pause(input.type)];
      case 'stopForPostcopy':
        return this.#switchover.pause(input.type);
      case 'freezeForSwitchover':
        return [CANCEL_PROGRESS_POLL_TIMER, ...this.#throttle.lift(), ...this.#switchover.freeze()];
      case 'postcopy':
        assert(this.#switchover.phase === 'readyForPostcopy', 'post-copy follows the pause');
        return [...this.#throttle.lift(), ...this.#postcopy.start()];
      case 'answer':
        return this.#onReply(input.tag, input.outcome);
      case 'timer':
        if (input.tag === 'startPostcopy') return this.#postcopy.requestSwitch();
        return input.tag === 'renewal' ? this.#throttle.renew() : this.#pollProgress();
      case 'event':
        return this.#onQmpEvent(input.event);
      case 'carrierFailed':
        return this.#fail(input.error);
      case 'exited':
        return [CANCEL_PROGRESS_POLL_TIMER, ...this.#postcopy.fail(input.error)];
      case 'close':
        this.#isClosed = true;
        return [CANCEL_PROGRESS_POLL_TIMER, ...this.#throttle.lift()];
      default:
        return unreachable(input);
    }
  }

  #startMigrationOnce(): Effects {
    if (this.#hasStarted) return [];
    this.#hasStarted = true;
    return [execute('migrate', 'migrate', { uri: `unix:${this.#socketPath}` })];
  }

  #onReply(tag: StreamTag, outcome: Outcome<unknown>): Effects {
    switch (tag) {
      case 'throttle':
        return this.#throttle.onReply(outcome);
      case 'renewal':
        return [];
      case 'migrate':
        return outcome.ok ? [] : this.#fail(outcome.error);
      case 'sample':
        this.#isProgressQueryPending = false;
        if (outcome.ok) this.#rounds.info = parseMigrationInfo(outcome.value);
        return [];
      case 'runState':
        this.#isRunStateStale = !outcome.ok;
        return outcome.ok ? this.#onRunState(runStateOf(outcome.value)) : [];
      case 'roundCounts':
        return this.#rounds.onCountersReply(outcome);
      case 'lastCounts':
        if (!outcome.ok) return [requestFailed('stopAndCopy', outcome.error)];
        this.#rounds.info = parseMigrationInfo(outcome.value);
        return [{ type: 'measure' }];
      case 'unchanged':
        return this.#switchover.onCheckDone(outcome);
      case 'whyEnded':
        return this.#fail(qemuMigrationFailedError(this.#finalMigrationStatus, outcome));
      case 'startPostcopy':
      case 'postcopyStatus':
        return this.#postcopy.onReply(tag, outcome);
      default:
        return tag === this.#switchover.phase ? this.#switchover.onReply(outcome) : [];
    }
  }

  #onMeasurement(measurement: TransportMeasurement): Effects {
    const { phase, isPausedByOperator: staysPaused } = this.#switchover;
    if (phase !== 'paused') return this.#rounds.onMeasurement(measurement);
    const report = this.#rounds.buildRoundReport(this.#pauseRequestedUs, measurement);
    return [requestSucceeded('stopAndCopy', { ...report, stopped: true, staysPaused })];
  }

  #onQmpEvent(event: QmpEvent): Effects {
    const { name, data } = event;
    if (name === 'MIGRATION_PASS')
      return [...this.#countPassSincePause(), ...this.#rounds.onPass(Number(data['pass']) || 0)];
    if (name === 'STOP' || name === 'RESUME') this.#passesSincePause = name === 'STOP' ? 0 : null;
    if (name === 'SUSPEND') this.#switchover.onGuestSuspended();
    // The throttle stays until the switchover's pause: a fast guest refills the link in milliseconds.
    if (name === 'STOP')
      return this.#switchover.phase === 'copying' ? this.#readRunState() : this.#throttle.lift();
    if (name === 'RESUME') return [...this.#readRunState(), ...this.#switchover.onResumed()];
    const status = migrationStatus(event);
    if (status !== null && this.#postcopy.isUnderWay) return this.#postcopy.onStatusChanged(status);
    if (status !== 'failed' && status !== 'cancelled') return [];
    this.#finalMigrationStatus = status;
    return [execute('whyEnded', 'query-migrate')];
  }

  /**
   * Polls QEMU's migration progress. Only one query is pending at a time, because an unresponsive
   * QEMU would otherwise fill the QMP queue and block a cancel.
   */
  #pollProgress(): Effects {
    if (this.#isProgressQueryPending) return [SET_PROGRESS_POLL_TIMER];
    this.#isProgressQueryPending = true;
    // QEMU sends no STOP event for a VM that is already paused, so its state is polled.
    const mustPollRunState = this.#switchover.isPausedByOperator && !this.#rounds.hasQemuPausedVm;
    const poll = mustPollRunState || this.#isRunStateStale ? this.#readRunState() : [];
    return [SET_PROGRESS_POLL_TIMER, execute('sample', 'query-migrate'), ...poll];
  }

  /**
   * QEMU makes one last pass after a pause of its own, so a second proves the pause to be another's.
   * A query may come too late to tell, because the migration of a paused VM can finish at once.
   */
  #countPassSincePause(): Effects {
    if (this.#passesSincePause === null) return [];
    this.#passesSincePause += 1;
    const { phase, isPausedByOperator } = this.#switchover;
    const isUnreportedPause =
      this.#passesSincePause === 2 && phase === 'copying' && !isPausedByOperator;
    return isUnreportedPause ? this.#switchover.recordRunState('paused') : [];
  }

  #readRunState(): Effects {
    return this.#switchover.phase === 'copying' ? [execute('runState', 'query-status')] : [];
  }

  /**
   * Handles a change of the VM's run state. If QEMU's migration paused the VM, the pre-copy round
   * ends. If an operator paused it, that is recorded and copying continues.
   */
  #onRunState(status: string): Effects {
    if (isPausedByMigration(status)) {
      // QEMU needs each vCPU's thread to save its state.
      return [
        ...this.#throttle.lift(),
        ...this.#switchover.onQemuBeganSwitchover(status),
        ...this.#rounds.onQemuPaused(),
      ];
    }
    return this.#switchover.phase === 'copying' ? this.#switchover.recordRunState(status) : [];
  }

  #fail(error: DwcpError): Effects {
    if (this.#postcopy.isUnderWay) return this.#postcopy.fail(error);
    return this.#rounds.isInRound ? this.#rounds.fail(error) : [{ type: 'fail', error }];
  }
}
