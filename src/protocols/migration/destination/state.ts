/**
 * The state and the effect queue that all parts of the migration destination's state machine share.
 */
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { OwnershipCommand } from '../../../ports/ownership/types.ts';
import { assert } from '../../../util/assert.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { isVerifiedAfterResume, pageCountOf } from '../page-space.ts';
import type { MigrationMessage, MigrationParameters } from '../types.ts';
import type {
  DestinationEffect,
  DestinationOptions,
  DestinationPhase,
  DestinationStartCause,
  DigestBlock,
  OpenIncomingEffect,
} from './types.ts';

const PHASES_BEFORE_FREEZE: ReadonlySet<DestinationPhase> = new Set([
  'preparing',
  'receiving',
  'loading',
  'loaded',
]);

/**
 * The migration's parameters as the source sent them. Null after an agent restart if the VM had
 * already fully arrived and only awaits its commit.
 */
export function initialParameters(begin: DestinationStartCause): MigrationParameters | null {
  if (begin.type === 'arrived') return null;
  return begin.type === 'asked' ? begin.parameters : begin.record.parameters;
}

export function vmNameAndEpoch(begin: DestinationStartCause): {
  readonly guestName: string;
  readonly epoch: number;
} {
  if (begin.type === 'arrived') return begin.record;
  return begin.type === 'asked' ? begin.parameters : begin.record.parameters;
}

export class DestinationState {
  readonly options: DestinationOptions;
  readonly pageCount: number;
  readonly guestName: string;
  /**
   * The ownership epoch (a counter that rises with each new owner) under which this host will own
   * the VM.
   */
  epoch: number;
  phase: DestinationPhase = 'idle';
  progressText = 'not started';
  nowUs = 0;
  failure: DwcpError | null = null;
  /** Somebody cancelled the migration. The code of `failure` does not tell: any abort of the source has it. */
  isCancelled = false;
  guestReference: GuestReference | null = null;
  /**
   * The hypervisor operation in progress. `clearing` destroys a partly received VM whose transfer
   * was interrupted.
   */
  pendingOperation: 'prepareIncoming' | 'load' | 'clearing' | null = null;
  hasAskedEmbedderToPrepare = false;
  /** The hypervisor operation that begins once the embedder's program has accepted the VM. */
  effectAwaitingEmbedder: OpenIncomingEffect | null = null;

  // Recovery from a broken link
  readonly resumeGraceMs: number;
  isLinkInterrupted = false;
  /** This host has seen the migration's `prepare` entry in the replicated log. */
  hasSeenPrepareEntry = false;

  // Recovery from an agent restart
  readonly parameters: MigrationParameters | null;
  hasIncomingRecord = false;
  /** The pages received so far are kept if the transfer is interrupted, so that it can continue. */
  keepsPagesOnInterruption = false;
  /**
   * The page transfer was lost. Nothing more arrives until the source asks to continue
   * (`reattachAfterRestart`) or to start over (`prepareRequest`).
   */
  needsReattach = false;
  /** The source was sent `started`, which a broken link may have lost. */
  hasSentProcessStarted = false;
  isReattaching = false;
  /**
   * The source asked to start the transfer over. That waits until the previous attempt's VM process
   * has been destroyed.
   */
  isStartOverRequested = false;
  /** How often the copy has started over. The source learns it from `prepareReply`. */
  startOverCount = 0;
  pendingHashRequests = 0;

  // Committing the change of owner in the replicated log
  /** The VM was paused at the source and stays paused here. */
  staysPaused = false;
  /**
   * The source reported that it has frozen the VM (`fenced`) while this host was still loading it.
   */
  isSourceFrozen = false;
  /** The last command that this host proposed to the replicated log, kept for a retry. */
  lastProposedCommand: OwnershipCommand | null = null;
  /**
   * The record that lets a restarted agent finish the commit may be on disk, and must be deleted at
   * the end.
   */
  hasArrivalRecord = false;
  /**
   * The agent restarted after the VM had arrived, and found that the VM's process no longer exists.
   */
  isVmProcessGone = false;
  /** The migration is committed, so this host owns the VM, but resuming the VM failed. */
  hasVmResumeFailed = false;
  /** The VM went down with this host after the commit, and is to boot from its disks. */
  isLostWithHost = false;
  pausedTakeoverRetryCount = 0;
  isRecordCleanupDone = false;

  // Post-copy
  isPostcopy = false;
  /** This host owns the VM, but part of its memory has yet to arrive. */
  awaitsPostcopyPages = false;

  // Aborting
  isDiscardRequested = false;
  isDiscarding = false;

  // Verifying the received data against the source's page digests
  pendingEarlyBlockCount = 0;
  pendingDigestBlocks: DigestBlock[] = [];
  isComparing = false;
  /**
   * The comparison of the received pages with the source's digests is finished, was abandoned, or
   * is not needed.
   */
  isComparisonOver: boolean;
  nextExpectedDigestPage = 0;
  comparedPages = 0;
  differentPages = 0;
  firstDifferentPages: number[] = [];

  #effects: DestinationEffect[] = [];

  constructor(options: DestinationOptions) {
    this.options = options;
    const { startCause } = options;
    const parameters = initialParameters(startCause);
    const { guestName, epoch } = vmNameAndEpoch(startCause);
    this.parameters = parameters;
    this.guestName = guestName;
    this.epoch = epoch;
    this.pageCount = parameters === null ? 0 : pageCountOf(parameters);
    this.resumeGraceMs = parameters?.resumeGraceMs ?? 0;
    this.isComparisonOver = parameters === null || !isVerifiedAfterResume(parameters);
  }

  /**
   * The destination has not begun to commit and may still abort on its own. A source that has
   * frozen the VM meanwhile learns the outcome from the log.
   */
  get canAbortUnilaterally(): boolean {
    return PHASES_BEFORE_FREEZE.has(this.phase);
  }

  /**
   * Resets the comparison of the received pages with the source's digests, for when the transfer
   * starts over.
   */
  forgetComparison(): void {
    this.pendingDigestBlocks = [];
    this.isComparing = false;
    this.nextExpectedDigestPage = 0;
    this.comparedPages = 0;
    this.differentPages = 0;
    this.firstDifferentPages = [];
  }

  begin(nowUs: number): void {
    assert(this.#effects.length === 0, 'a step left effects behind');
    this.nowUs = nowUs;
  }

  takeEffects(): readonly DestinationEffect[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  emit(effect: DestinationEffect): void {
    this.#effects.push(effect);
  }

  send(message: MigrationMessage): void {
    this.emit({ type: 'send', after: null, message });
  }

  logDecision(what: string, reason: string): void {
    this.emit({ type: 'decided', what, reason });
  }

  enterPhase(phase: DestinationPhase, reason: string): void {
    this.phase = phase;
    this.progressText = reason;
  }
}
