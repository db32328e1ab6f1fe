/** Computes the progress that users see from a transfer's counters. */
import type { MigrationPhase } from '../../api.ts';
import type { TransferProgress } from '../../ports/hypervisor.ts';
import type { ReferenceCounters } from '../../ports/transport.ts';
import type { DestinationPhase, DestinationResult } from '../../protocols/migration/destination.ts';
import type { SourcePhase, SourceResult } from '../../protocols/migration/source.ts';
import type { DwcpError } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';

export type TransferCounters = TransferProgress & ReferenceCounters;

/** Adds the counters of earlier attempts to those of the current one. */
export function addCounters(current: TransferCounters, before: TransferCounters): TransferCounters {
  return {
    ...current,
    zeroPages: current.zeroPages + before.zeroPages,
    duplicatePages: current.duplicatePages + before.duplicatePages,
    deltaPages: current.deltaPages + before.deltaPages,
    compressedPages: current.compressedPages + before.compressedPages,
    rawPages: current.rawPages + before.rawPages,
    rawBytes: current.rawBytes + before.rawBytes,
    wireBytes: current.wireBytes + before.wireBytes,
    ackedBytes: current.ackedBytes + before.ackedBytes,
    indexedBytes: (current.indexedBytes ?? 0) + (before.indexedBytes ?? 0),
    referencedBytes: (current.referencedBytes ?? 0) + (before.referencedBytes ?? 0),
    sharedBytes: (current.sharedBytes ?? 0) + (before.sharedBytes ?? 0),
  };
}

/** The memory that the destination has found on disks or in other VMs. Only a first round has any. */
export function bytesFoundAtDestination(counters: TransferCounters): number {
  return (counters.referencedBytes ?? 0) + (counters.sharedBytes ?? 0);
}

/**
 * The weight of the newest sample in the moving average of the throughput. At five samples a second,
 * the average covers about half a second.
 */
const GOODPUT_SMOOTHING_WEIGHT = 0.35;
/** A lower average counts as 0, which it would otherwise only approach. */
const STALLED_BYTES_PER_SEC = 1;

export class GoodputMeter {
  #lastAckedBytes = 0;
  #lastSampleAtUs: number | null = null;
  #smoothedBytesPerSec = 0;

  sample(ackedBytes: number, nowUs: number): number {
    if (this.#lastSampleAtUs !== null && nowUs > this.#lastSampleAtUs) {
      const rate =
        (Math.max(0, ackedBytes - this.#lastAckedBytes) / (nowUs - this.#lastSampleAtUs)) * 1e6;
      this.#smoothedBytesPerSec =
        this.#smoothedBytesPerSec === 0
          ? rate
          : this.#smoothedBytesPerSec +
            GOODPUT_SMOOTHING_WEIGHT * (rate - this.#smoothedBytesPerSec);
      if (this.#smoothedBytesPerSec < STALLED_BYTES_PER_SEC) this.#smoothedBytesPerSec = 0;
    }
    this.#lastAckedBytes = ackedBytes;
    this.#lastSampleAtUs = nowUs;
    return this.#smoothedBytesPerSec;
  }
}

/**
 * Measures the compression ratio: memory bytes per wire byte since the previous sample, excluding
 * zero pages and references, which later rounds do not make.
 */
export class CompressionRatioMeter {
  #lastMemoryBytes = 0;
  #lastWireBytes = 0;

  sample(transfer: TransferCounters): number {
    const { duplicatePages, deltaPages, compressedPages, rawPages, wireBytes } = transfer;
    const pages = duplicatePages + deltaPages + compressedPages + rawPages;
    const memoryBytes = pages * PAGE_BYTES - bytesFoundAtDestination(transfer);
    const memoryBytesDelta = memoryBytes - this.#lastMemoryBytes;
    const wireBytesDelta = wireBytes - this.#lastWireBytes;
    this.#lastMemoryBytes = memoryBytes;
    this.#lastWireBytes = wireBytes;
    return wireBytesDelta > 0 ? Math.max(1, memoryBytesDelta / wireBytesDelta) : 1;
  }
}

const PUBLIC_PHASE_OF_SOURCE: Readonly<Record<SourcePhase, MigrationPhase>> = {
  idle: 'preflight',
  proposing: 'preflight',
  preparing: 'preflight',
  opening: 'preflight',
  precopy: 'precopy',
  reattaching: 'precopy',
  stopAndCopy: 'stopAndCopy',
  awaitLoaded: 'stopAndCopy',
  strictVerify: 'verifying',
  freezing: 'committing',
  persistingFreeze: 'committing',
  frozen: 'committing',
  outcomeUnknown: 'outcomeUnknown',
  committed: 'committing',
  unconfirmed: 'outcomeUnknown',
  switching: 'postcopy',
  postcopy: 'postcopy',
  unfreezing: 'failed',
  verifying: 'verifying',
  releasing: 'verifying',
  settling: 'verifying',
  aborting: 'failed',
  finished: 'completed',
};

/**
 * Maps the source's internal phase to the phase that users see. A migration that failed with
 * `ERR_DWCP_CANCELLED` is shown as cancelled.
 */
export function publicPhase(phase: SourcePhase, failure: DwcpError | null): MigrationPhase {
  const shownPhase = PUBLIC_PHASE_OF_SOURCE[phase];
  return shownPhase === 'failed' && failure?.code === 'ERR_DWCP_CANCELLED'
    ? 'cancelled'
    : shownPhase;
}

/** The steps of a switchover that usually take a few milliseconds of the downtime. */
const BRIEF_SWITCHOVER_PHASES: ReadonlySet<SourcePhase> = new Set([
  'awaitLoaded',
  'persistingFreeze',
  'frozen',
]);

/** False if a step of the source can wait for the next periodic status, as a brief one can. */
export function needsImmediateStatus(before: SourcePhase, after: SourcePhase): boolean {
  if (PUBLIC_PHASE_OF_SOURCE[before] !== PUBLIC_PHASE_OF_SOURCE[after]) return true;
  return before !== after && !BRIEF_SWITCHOVER_PHASES.has(after);
}

export const PUBLIC_PHASE_OF_DESTINATION: Readonly<Record<DestinationPhase, MigrationPhase>> = {
  idle: 'preflight',
  preparing: 'preflight',
  receiving: 'precopy',
  loading: 'stopAndCopy',
  loaded: 'stopAndCopy',
  arriving: 'committing',
  committing: 'committing',
  resuming: 'committing',
  committed: 'verifying',
  discarding: 'failed',
  finished: 'completed',
};

export function finalPhase(result: SourceResult | DestinationResult): MigrationPhase {
  if (result.type === 'moved' || result.type === 'received') return 'completed';
  return result.error.code === 'ERR_DWCP_CANCELLED' ? 'cancelled' : 'failed';
}
