/**
 * The state and the queue of effects of a migration's source. All files of the source's state
 * machine share them.
 */

import type { DigestRun } from '../../../ports/memory.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';
import type { StorageHandoverSteps } from '../../../ports/storage-handover.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { ConvergenceLadder } from '../ladder.ts';
import { type PageRegion, pageCountOf, pageRegionsOf } from '../page-space.ts';
import { ThrottleMeter } from '../throttle-meter.ts';
import type { MigrationMessage, VerifyMode } from '../types.ts';
import { HeldMigrationState } from './hold-state.ts';
import {
  type EarlyComparison,
  IRREVERSIBLE_PHASES,
  NO_STORAGE_HANDOVER,
  type SourceEffect,
  type SourceOperation,
  type SourceOptions,
  type SourcePhase,
  type SourceResult,
} from './types.ts';

/**
 * How long the source waits for the commit after freezing the VM, before it proposes an abort. A
 * timeout alone never resumes the VM.
 */
export const SWITCHOVER_OUTCOME_TIMEOUT_US = 10_000_000;

/**
 * How long the destination may take to reserve memory, or to hash the pages that it already has.
 * It starts again whenever the destination reports that its starting process has made progress.
 */
export const PREPARE_TIMEOUT_US = 60_000_000;
/**
 * The same for a domain. libvirt may first have to start and probe its QEMU. It then runs the
 * operator's hooks, and compiles the domain's AppArmor profile once more for each file.
 */
const LIBVIRT_PREPARE_TIMEOUT_US = 300_000_000;

export function prepareTimeoutUs({ guestKind }: SourceOptions['parameters']): number {
  return guestKind === 'libvirt' ? LIBVIRT_PREPARE_TIMEOUT_US : PREPARE_TIMEOUT_US;
}

export class SourceState {
  readonly options: SourceOptions;
  /** Includes what the log lacks: a domain's network disks, and disks that are not reported yet. */
  readonly mayHaveWritableDisks: boolean;
  readonly pageCount: number;
  readonly regions: readonly PageRegion[];
  phase: SourcePhase = 'idle';
  progressText = 'not started';
  nowUs = 0;
  isLinkUp: boolean;
  /** The operation in progress, if any. An abort waits for it if it could still affect the VM. */
  pendingOperation: SourceOperation | 'persistFreeze' | 'awaitStorage' | 'linger' | null = null;
  storageHandover: StorageHandoverSteps = NO_STORAGE_HANDOVER;
  storageReadyAtUs: number | null = null;
  /**
   * The hypervisor has an open outgoing migration, which ends only by an abort or by destroying the
   * source VM.
   */
  isOutgoingOpen = false;
  /** The error that an operator is shown; null while all is well. */
  failure: DwcpError | null = null;

  // Pre-copy
  round = 0;
  readonly convergenceLadder: ConvergenceLadder;
  readonly throttleMeter = new ThrottleMeter();
  /** Null unless the migration was started to wait for a cutover. */
  readonly hold: HeldMigrationState | null;
  /** Why the copy started over, for the receipt. */
  startOverReason: string | null = null;
  startOverCount = 0;
  vmPausedAtUs: number | null = null;
  /** The VM was already paused before the migration reached the switchover. */
  staysPaused = false;
  /** The VM's process has written its whole state and may be frozen while the destination QEMU loads. */
  isVmStateWritten = false;
  hasPeerLoadedVm = false;
  /**
   * When memory is verified: the requested mode, or `strict` (before the switchover) if the
   * hypervisor prefers that and it fits into the downtime, or if it may have missed writes.
   */
  verifyMode: VerifyMode;
  /**
   * Describes the part of the VM's memory that cannot be compared between the two hosts, if any.
   */
  uncomparedMemoryText: string | null = null;
  /** As `PostcopySource.mayMissWrites`. */
  mayMissWrites = false;
  /** Why the memory verification after the commit ended early; null if it did not. */
  verifyEndedEarlyReason: string | null = null;
  /**
   * The destination's agent restarted after the VM was frozen, and so lost the page digests needed
   * to compare the two hosts' memory.
   */
  hasPeerLostDigests = false;
  /**
   * The link broke after the VM was frozen, so the destination may have given up comparing its
   * memory with the source's.
   */
  wasDisconnectedAfterFreeze = false;

  // Recovery from a broken link
  /** The link outage that the migration is waiting out; null if there is none. */
  linkOutage: { readonly sinceUs: number; readonly error: DwcpError } | null = null;
  linkOutageCount = 0;
  /** The link was down during the current round, so the round's rate is meaningless. */
  isRoundInterrupted = false;
  isFreezeRecordDurable = false;

  // Recovery from an agent restart
  /**
   * The memory transfer must be opened again, because its link broke or the destination's agent
   * restarted.
   */
  isTransferLost = false;
  isReattaching = false;
  /**
   * The destination still has pages from an interrupted attempt, which need not be sent again if
   * unchanged.
   */
  peerHasPagesOfEarlierAttempt = false;
  /** The destination takes pages, but its process has yet to start. */
  isPeerProcessStarting = false;
  /** When the destination first said that its process is slow to start. */
  peerStartSlowSinceUs: number | null = null;
  agentRestartCount = 0;
  hasOutgoingRecord = false;
  /** The bandwidth limit, if an operator has changed it since the migration began. */
  bandwidthOverrideBytesPerSec: number | null = null;
  /**
   * Progress in finding out which pages the destination already has: the numbers of pages whose
   * hashes were requested, received, compared and found equal.
   */
  hashesRequestedCount = 0;
  hashesReceivedCount = 0;
  hashesComparedCount = 0;
  pagesAlreadyAtPeer = 0;
  uncomparedHashBlocks: { readonly firstPage: number; readonly hashes: Uint8Array }[] = [];

  // The reason for a requested abort, which is possible only until the destination is told that the
  // VM is frozen. Null if no abort was requested.
  pendingAbortError: DwcpError | null = null;

  // The replicated log
  /**
   * This migration's `prepare` command was proposed to the replicated log and may take effect at
   * any time, so a failure must log an abort.
   */
  isPrepareProposed = false;
  proposeDeadlineUs = 0;
  isCommitted = false;
  /**
   * This host has proposed to the replicated log to abort the migration. The result will say who
   * owns the VM.
   */
  isAbortProposalPending = false;
  /**
   * Why this host proposed to abort. It is reported if the abort reaches the log before the commit.
   */
  abortCause: DwcpError | null = null;
  /**
   * The destination has reported that the VM runs there, possibly before this host saw the commit.
   */
  hasPeerResumedVm: boolean;
  /** The destination reported after the commit that the VM does not run there. */
  hasPeerResumeFailed = false;
  /** The destination's attempt to resume the VM failed, so the VM has written nothing there. */
  hasNeverRunAtDestination = false;
  /**
   * Progress in recording on disk that the VM has run at the destination. From then on, the frozen
   * VM process on this host is stale and must not be resumed.
   */
  copyOutdatedMarkStatus: 'none' | 'writing' | 'written';
  /**
   * When the destination must have confirmed that the VM runs. After that, the phase becomes
   * `unconfirmed`.
   */
  resumeConfirmationDeadlineUs = 0;
  /** The VM ended, or another host got it by other means than this migration. */
  isVmLostOrReassigned = false;
  /** The frozen copy must go, although nothing shows that the VM kept its memory. */
  isArrivalInDoubt = false;
  /**
   * What the replicated log remembers about the VM, such as where it last ran and on which disks.
   * Null while the cluster uses an older log format.
   */
  vmHistory: VmHistory | null;
  /**
   * An operator gave the VM back to this host with `dwcp vm claim`, and must still choose whether
   * to resume or discard the VM process that this host froze for the switchover.
   */
  awaitsResumeOrDiscardChoice = false;
  /** The operator stated that the VM never ran at the destination, so the source may resume it. */
  mayResumeFrozenCopy = false;
  /** The VM's process on this host has exited, so there is nothing to resume. */
  isFrozenProcessGone: boolean;

  // Post-copy
  isPostcopy: boolean;
  /** Every page is at the destination. */
  areAllPagesDelivered = false;
  /** The destination reported that it has every page. */
  hasPeerReceivedAllPages = false;
  /** The error that broke the post-copy stream. */
  postcopyError: DwcpError | null = null;

  // Verification
  /** Why the destination does not read its RAM back; null if it does. */
  unreadRamReason: string | null = null;
  canCompareEarly = false;
  /** The latest one, which may have ended. */
  earlyComparison: EarlyComparison | null = null;
  /** The round after which both hosts' RAM was compared. Null while that is still to do. */
  roundOfEarlyComparison: number | null = null;
  /** The resumed VM has had its head start (`HEAD_START_US`). */
  isHeadStartOver = false;
  nextPageToDigest = 0;
  /** What is digested but not sent yet, piece by piece. */
  readonly unsentDigestPieces: DigestRun[][] = [];
  nextPageToSendDigest = 0;
  /** Where each block ends that the destination has not answered. */
  inFlightDigestBlockEndPages: number[] = [];
  comparedPages = 0;
  differentPages = 0;
  isMarkingCopyKept = false;
  /** The number of differing pages in each range: the memory, then each disk. */
  readonly differentPagesByRegion: number[];

  #effects: SourceEffect[] = [];

  constructor(options: SourceOptions) {
    this.options = options;
    this.mayHaveWritableDisks =
      options.hasWritableDisks ?? options.parameters.launch.hasWritableDisks;
    this.isLinkUp = options.isLinkUp;
    this.vmHistory = options.history ?? null;
    this.isFrozenProcessGone = options.isFrozenProcessGone ?? false;
    this.isPostcopy = options.isPostcopy ?? false;
    this.hasPeerResumedVm = options.isOutdated ?? false;
    this.copyOutdatedMarkStatus = this.hasPeerResumedVm ? 'written' : 'none';
    const { parameters, asked } = options;
    this.verifyMode = parameters.verify;
    this.hold = parameters.isHeld ? new HeldMigrationState() : null;
    this.convergenceLadder = new ConvergenceLadder({
      maxDowntimeMs: parameters.maxDowntimeMs,
      maxDowntimeCeilingMs: asked?.maxDowntimeCeilingMs ?? parameters.maxDowntimeMs,
      throttlePercentMax: asked?.throttlePercentMax ?? 0,
      mayPostcopy: parameters.allowPostcopy && asked?.allowPostcopy !== false,
    });
    this.regions = pageRegionsOf(parameters);
    this.pageCount = pageCountOf(parameters);
    this.differentPagesByRegion = this.regions.map(() => 0);
  }

  /**
   * True once the destination may commit. From then on, neither a cancel nor a failure may resume
   * the VM on the source.
   */
  get isPastNoReturn(): boolean {
    return IRREVERSIBLE_PHASES.has(this.phase);
  }

  /** The downtime that a cutover would have now; null unless a held copy is current. */
  get predictedDowntimeMs(): number | null {
    const isCurrent =
      this.phase === 'precopy' && this.linkOutage === null && this.hold?.isHeld === true;
    return isCurrent ? (this.hold?.downtimeMs ?? null) : null;
  }

  begin(nowUs: number): void {
    assert(this.#effects.length === 0, 'a step left effects behind');
    this.nowUs = nowUs;
  }

  takeEffects(): readonly SourceEffect[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  emit(...effects: readonly SourceEffect[]): void {
    this.#effects.push(...effects);
  }

  /**
   * Sends a message to the destination, or drops it while the link is down. Lost messages are
   * handled by timeouts, or repeated after reconnecting.
   */
  send(message: MigrationMessage): void {
    if (this.isLinkUp) this.emit({ type: 'send', after: null, message });
  }

  setTimer(id: string, afterUs: number): void {
    this.emit({ type: 'setTimer', id, atUs: this.nowUs + afterUs });
  }

  cancelTimer(id: string): void {
    this.emit({ type: 'cancelTimer', id });
  }

  logDecision(what: string, reason: string): void {
    this.emit({ type: 'decided', what, reason });
  }

  enterPhase(phase: SourcePhase, reason: string): void {
    this.phase = phase;
    this.progressText = reason;
  }

  finish(result: SourceResult): void {
    this.phase = 'finished';
    this.emit({ type: 'finished', result });
  }
}

export function peerUnreachableError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `${peer} is not connected`, {
    hint: `Check that the agent on ${peer} runs and that its address in the configuration is right.`,
  });
}

export function timeoutError(message: string): DwcpError {
  return new DwcpError('ERR_DWCP_TIMEOUT', message, {
    hint: 'Check the log of the agent on the destination, then start the migration again.',
  });
}
