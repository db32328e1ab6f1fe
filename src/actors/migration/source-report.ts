/**
 * Collects the source's measurements of a migration, and builds the status and receipt for users.
 */

import type { HoldStatus, MigrationReceipt, MovedDisk } from '../../api.ts';
import { EMPTY_TRANSFER_PROGRESS } from '../../ports/hypervisor/outgoing.ts';
import type { OutgoingMigration, TransferProgress } from '../../ports/hypervisor.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { estimateTimeLeftMs } from '../../protocols/forecast/duration.ts';
import type { RoundRates } from '../../protocols/migration/source/types.ts';
import type {
  PageComparisonResult,
  SourcePhase,
  SourceStateMachine,
} from '../../protocols/migration/source.ts';
import type { MigrationParameters } from '../../protocols/migration/types.ts';
import { isLive } from '../../protocols/migration/types.ts';
import { transportOf } from '../link/rdma.ts';
import { toProblem } from '../view/view.ts';
import { mismatchErrorOf, summarizeVerification } from './comparison.ts';
import { firstRoundBytesOf } from './parameters.ts';
import {
  addCounters,
  bytesFoundAtDestination,
  CompressionRatioMeter,
  finalPhase,
  GoodputMeter,
  publicPhase,
  type TransferCounters,
} from './progress.ts';
import { ReceivedWarnings } from './received-warnings.ts';
import type { SessionStatus } from './shell.ts';
import type { SourceSessionOptions, SourceSessionResult } from './source-options.ts';

/** The phases in which the VM runs again on one of the hosts, so that the downtime is over. */
const PHASES_AFTER_DOWNTIME: ReadonlySet<SourcePhase> = new Set([
  'postcopy',
  'unfreezing',
  'verifying',
  'releasing',
  'settling',
  'finished',
]);

/** These replace what the state machine says about memory and pauses. */
const STOPPED_VM_REASONS: Readonly<Partial<Record<SourcePhase, string>>> = {
  precopy: 'sending the files of the stopped VM',
  stopAndCopy: 'all files are sent',
  awaitLoaded: 'the destination is writing the files to its storage',
  strictVerify: 'comparing the files with their copies',
  freezing: 'checking that the VM has not changed',
  committed: 'the destination owns the VM, and is putting it in place',
  releasing: 'the destination owns the VM',
  settling: 'the VM stays stopped',
};

export class SourceReportBuilder {
  readonly receivedWarnings: ReceivedWarnings;
  readonly #options: SourceSessionOptions;
  readonly #machine: SourceStateMachine;
  readonly #goodputMeter = new GoodputMeter();
  readonly #compressionMeter = new CompressionRatioMeter();
  readonly #startedAtUs: number;
  #outgoing: OutgoingMigration | null = null;
  #transferCounters: TransferCounters = EMPTY_TRANSFER_PROGRESS;
  /** The totals of earlier attempts, which ended when the destination's agent died. */
  #earlierAttemptTotals: TransferCounters = EMPTY_TRANSFER_PROGRESS;
  #goodputBytesPerSec = 0;
  #referencedBytesAtLastRound = 0;
  #wireBytesAtLastRound = 0;
  #isFirstRound = true;
  #downtimeMs = 0;
  #cutoverDurationMs: number | null = null;

  constructor(options: SourceSessionOptions, machine: SourceStateMachine, nowUs: number) {
    this.#options = options;
    this.#machine = machine;
    this.#startedAtUs = nowUs;
    this.receivedWarnings = new ReceivedWarnings(options.parameters.launch);
  }

  get progress(): TransferProgress {
    return this.#transferCounters;
  }

  onOpened(outgoing: OutgoingMigration): void {
    this.#earlierAttemptTotals = this.#transferCounters;
    this.#outgoing = outgoing;
    this.#isFirstRound = true;
  }

  /**
   * Called after each step of the state machine. Records the downtime at the first step after which
   * the VM runs again, on either host.
   */
  recordDowntimeIfOver(nowUs: number): void {
    const { vmPausedAtUs, phase } = this.#machine;
    if (vmPausedAtUs === null || this.#downtimeMs !== 0 || !PHASES_AFTER_DOWNTIME.has(phase))
      return;
    if (!isLive(this.#options.parameters)) return;
    this.#downtimeMs = (nowUs - vmPausedAtUs) / 1000;
    const requestedUs = this.#machine.hold?.cutoverRequestedAtUs ?? null;
    if (requestedUs !== null) this.#cutoverDurationMs = (nowUs - requestedUs) / 1000;
  }

  /**
   * The rates from which the state machine decides whether the migration converges, after each
   * round.
   */
  sampleRoundRates(nowUs: number): RoundRates {
    this.sample(nowUs);
    // The bandwidth limit counts bytes on the wire. Multiplying it by the compression ratio
    // converts it to bytes of guest memory.
    const maxBytesPerSec =
      this.#options.maxBandwidth() * this.#compressionMeter.sample(this.#transferCounters);
    const { dirtyBytesPerSec } = this.#transferCounters;
    const total = bytesFoundAtDestination(this.#transferCounters);
    const referencedBytes = Math.max(0, total - this.#referencedBytesAtLastRound);
    this.#referencedBytesAtLastRound = total;
    const nonZeroBytes = this.#transferCounters.rawBytes - this.#earlierAttemptTotals.rawBytes;
    const dataBytes = this.#isFirstRound ? nonZeroBytes - referencedBytes : undefined;
    this.#isFirstRound = false;
    const wireBytes = this.#transferCounters.wireBytes - this.#wireBytesAtLastRound;
    this.#wireBytesAtLastRound += wireBytes;
    return { dirtyBytesPerSec, maxBytesPerSec, referencedBytes, dataBytes, wireBytes };
  }

  receipt(
    verification: PageComparisonResult | null,
    bulk: BulkLink | undefined,
    nowUs: number,
  ): MigrationReceipt {
    const { parameters, from, to } = this.#options;
    const { maxDowntimeMs, staysPaused } = this.#machine;
    const downtimeMs = staysPaused ? 0 : this.#downtimeMs;
    return {
      migrationId: parameters.migrationId,
      guest: parameters.guestName,
      from,
      to,
      rounds: this.#machine.round,
      steps: this.#machine.triedConvergenceMeasures,
      ...this.#machine.throttleTotals,
      postcopy: this.#machine.isPostcopy,
      totalMs: (nowUs - this.#startedAtUs) / 1000,
      stoppedMs: downtimeMs,
      ...(downtimeMs > maxDowntimeMs && { missedDowntimeLimitMs: maxDowntimeMs }),
      cutoverMs: this.#cutoverDurationMs,
      wireBytes: this.#transferCounters.wireBytes,
      rawBytes: this.#transferCounters.rawBytes,
      zeroPages: this.#transferCounters.zeroPages,
      duplicatePages: this.#transferCounters.duplicatePages,
      deltaPages: this.#transferCounters.deltaPages,
      compressedPages: this.#transferCounters.compressedPages,
      rawPages: this.#transferCounters.rawPages,
      indexedBytes: this.#transferCounters.indexedBytes ?? 0,
      referencedBytes: this.#transferCounters.referencedBytes ?? 0,
      sharedBytes: this.#transferCounters.sharedBytes ?? 0,
      cuts: this.#machine.cuts,
      restarts: this.#machine.restarts,
      heldPages: this.#machine.pagesAlreadyAtPeer,
      ...transportOf(bulk?.counters()),
      disks: summarizeCopiedDisks(parameters, verification, this.#transferCounters),
      memory: this.#outgoing && (this.#outgoing.stream ? 'stream' : 'direct'),
      memoryReason: this.#outgoing?.stream?.reason ?? null,
      warnings: [
        ...this.receivedWarnings.warnings,
        ...(this.#options.guest?.handover?.warnings ?? []),
      ],
      notes: this.receivedWarnings.notes,
      ...summarizeVerification(verification, this.#machine.isPostcopy),
      ...(!isLive(parameters) && { isStopped: true, memory: null }),
    };
  }

  sample(nowUs: number): void {
    const { phase } = this.#machine;
    if (this.#outgoing === null || (PHASES_AFTER_DOWNTIME.has(phase) && phase !== 'postcopy'))
      return;
    this.#transferCounters = addCounters(this.#outgoing.progress(), this.#earlierAttemptTotals);
    this.#goodputBytesPerSec = this.#goodputMeter.sample(this.#transferCounters.ackedBytes, nowUs);
  }

  status(sessionResult: SourceSessionResult | null, nowUs: number): SessionStatus {
    const { parameters, from, to } = this.#options;
    const {
      indexedBytes: _,
      referencedBytes: __,
      sharedBytes: ___,
      ...transfer
    } = this.#transferCounters;
    const result = sessionResult?.result ?? null;
    const isFailure = result !== null && result.type !== 'moved';
    const error = isFailure ? result.error : this.#machine.failure;
    const mismatchError = sessionResult?.receipt ? mismatchErrorOf(sessionResult.receipt) : null;
    const rate = this.#goodputBytesPerSec;
    return {
      ...transfer,
      migrationId: parameters.migrationId,
      guest: parameters.guestName,
      from,
      to,
      side: 'source',
      phase:
        sessionResult === null
          ? publicPhase(this.#machine.phase, error)
          : finalPhase(sessionResult.result),
      round: this.#machine.round,
      totalBytes: firstRoundBytesOf(parameters),
      goodputBytesPerSec: rate,
      etaMs: estimateTimeLeftMs(transfer.remainingBytes, rate, transfer.dirtyBytesPerSec),
      reason: this.#machine.describeInterruption(nowUs) ?? this.#statusReason(),
      hold: sessionResult === null ? this.#holdStatus() : null,
      error: toProblem(mismatchError ?? error),
      receipt: sessionResult?.receipt ?? null,
    };
  }

  #holdStatus(): HoldStatus | null {
    const { phase, hold, predictedDowntimeMs: downtimeMs } = this.#machine;
    if (hold === null || phase === 'aborting') return null;
    const { cutoverAt = null } = this.#options.parameters;
    const isCuttingOver = !hold.phases.is('holding');
    const isHolding = phase === 'precopy' && hold.isHeld && hold.downtimeMs !== null;
    return {
      isHolding,
      downtimeMs,
      cutoverAt,
      isCuttingOver,
      problem: toProblem(hold.lastCutoverError),
    };
  }

  /**
   * Returns the migration's status text. If the stopped VM is waiting for the cluster to decide its
   * owner, appends why the cluster has no leader.
   */
  #statusReason(): string {
    const { reason, phase } = this.#machine;
    const stoppedReason = !isLive(this.#options.parameters) && STOPPED_VM_REASONS[phase];
    if (stoppedReason) return stoppedReason;
    const problem = phase === 'outcomeUnknown' ? this.#options.ownership.group().problem : null;
    return problem === null ? reason : `${reason} (${problem})`;
  }
}

function summarizeCopiedDisks(
  { disks = [], launch }: MigrationParameters,
  verification: PageComparisonResult | null,
  transfer: TransferProgress,
): readonly MovedDisk[] {
  return disks.map(({ name, sizeBytes, usedBytes }, index) => {
    const { file = '', wireBytes = 0 } = transfer.disks?.[index] ?? {};
    const copied = launch.disks.copied[index];
    const diskVerification = verification?.disks.find((each) => each.name === name);
    return {
      name,
      sizeBytes,
      usedBytes,
      // A stopped VM's state passes through the data directory on its way to its own path.
      file: copied?.isWholeFile ? copied.file : file,
      wireBytes,
      verified: diskVerification?.isEqual ?? null,
    };
  });
}
