/**
 * The state shared by the parts of `Arrival`, the state machine of a destination QEMU: its phase,
 * its pending requests and the effects of the current step.
 */
import { PhaseMachine } from '../../phases.ts';
import { execute } from '../../vmm/machine.ts';
import { ReturnPathFilter } from '../../vmm/return-path.ts';
import { ANNOUNCE_SELF_ARGUMENTS } from '../../vmm/settings.ts';
import {
  type AnyArrivalEffect,
  ARRIVAL_TRANSITIONS,
  type ArrivalEnding,
  type ArrivalFailure,
  type ArrivalOptions,
  type ArrivalPhase,
} from './arrival-types.ts';

export const QEMU_GONE_TEXT = 'is gone';

export class ArrivalState {
  readonly options: ArrivalOptions;
  readonly phase: PhaseMachine<ArrivalPhase>;
  readonly returnPath: ReturnPathFilter = new ReturnPathFilter();
  /**
   * QEMU reports a finished load twice, and both are awaited: by a message on the migration return
   * path (`hasReturnPathLoadReport`), and by a QMP event (`hasCompletedEvent`).
   */
  hasReturnPathLoadReport = false;
  hasCompletedEvent = false;
  /**
   * The progress of the `load` request. It is `revoking` until the source can no longer write to
   * the RAM.
   */
  loadRequestProgress: 'unasked' | 'revoking' | 'waiting' | 'answered' = 'unasked';
  isResumeRequested = false;
  /** How often `cont` may still be repeated for an image that is locked. */
  imageLockRetriesLeft = 0;
  /** The migration has failed at some point, even if the phase has moved on since. */
  hasGivenUp = false;
  /**
   * For post-copy, where `cont` is sent before QEMU has loaded the VM: the progress of that
   * command, and a failure that is held back until it is known whether the VM runs.
   */
  postcopyContProgress: 'sent' | 'answered' | 'repeated' = 'sent';
  deferredPostcopyFailure: ArrivalFailure | null = null;
  qemuReplacementCount = 0;
  /** QEMU died with its pages, and the source was asked for a new stream. */
  awaitsStartOver = false;
  /** Requests to end the migration that wait for a replacement QEMU to finish starting. */
  readonly pendingEndRequests: Set<ArrivalEnding> = new Set();
  #effects: AnyArrivalEffect[] = [];

  constructor(options: ArrivalOptions) {
    this.options = options;
    const initialPhase = options.isStarting ? 'starting' : 'receiving';
    this.phase = new PhaseMachine('arrival', ARRIVAL_TRANSITIONS, initialPhase);
  }

  get isWhole(): boolean {
    return this.hasReturnPathLoadReport && this.hasCompletedEvent;
  }

  get isOver(): boolean {
    return this.phase.is('closing', 'closed');
  }

  get isLoadRequestPending(): boolean {
    return this.loadRequestProgress === 'revoking' || this.loadRequestProgress === 'waiting';
  }

  emit(...effects: readonly AnyArrivalEffect[]): void {
    this.#effects.push(...effects);
  }

  takeEffects(): readonly AnyArrivalEffect[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  answerLoadRequest(failure: ArrivalFailure | null): void {
    this.loadRequestProgress = 'answered';
    this.emit({ type: 'answerLoad', failure });
  }

  answerResumeRequest(failure: ArrivalFailure | null): void {
    if (!this.isResumeRequested) return;
    this.isResumeRequested = false;
    this.emit(
      { type: 'cancelTimer', tag: 'cont' },
      { type: 'cancelTimer', tag: 'lastChance' },
      { type: 'answerResume', failure },
    );
  }

  /**
   * Tells the switches where the running VM is. Call it before any file is written, because the VM
   * gets no traffic until then, and a busy disk can take long.
   */
  announceOnNetwork(): void {
    this.emit(execute('announce', 'announce-self', ANNOUNCE_SELF_ARGUMENTS));
  }

  /** Reports a failure, as the result of the pending `load` if there is one. */
  report(failure: ArrivalFailure): void {
    if (this.isLoadRequestPending) this.answerLoadRequest(failure);
    else this.emit({ type: 'reportFailure', failure });
  }

  /**
   * Fails the migration. Call it only when no QEMU here runs the VM or can still start it. Once
   * this host owns the VM and was asked to resume it, the caller no longer cleans up, so the RAM is
   * freed here, unless QEMU is still loading from the stream (`isQemuStillLoading`).
   */
  giveUp(failure: ArrivalFailure, isQemuStillLoading = false): void {
    const isFinal = this.isResumeRequested && !isQemuStillLoading;
    this.phase.enter('failed');
    this.hasGivenUp = true;
    this.answerResumeRequest(failure);
    this.report(failure);
    if (isFinal) this.close();
  }

  /** Frees the migration's transfers and RAM files. The QEMU process is not touched. */
  close(): void {
    if (this.isOver) return;
    // A QEMU that is still starting has yet to inherit the RAM files, so they stay open until then.
    const isStarting = this.phase.is('starting', 'replacing');
    this.phase.enter(isStarting ? 'closing' : 'closed');
    this.emit({ type: 'closeTransfers' });
    if (!isStarting) this.emit({ type: 'closeRam' });
  }
}
