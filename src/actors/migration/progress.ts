/** Computes the progress that users see from a transfer's counters. */
import type { MigrationPhase } from '../../api.ts';
import type { TransferProgress } from '../../ports/hypervisor.ts';
import type { StorageReads } from '../../ports/transport.ts';
import type { DestinationPhase, DestinationResult } from '../../protocols/migration/destination.ts';
import type { SourcePhase, SourceResult } from '../../protocols/migration/source.ts';
import type { DwcpError } from '../../util/errors.ts';

export type TransferCounters = TransferProgress & StorageReads;

export const NO_TRANSFER: TransferProgress = {
  zeroPages: 0,
  duplicatePages: 0,
  deltaPages: 0,
  compressedPages: 0,
  rawPages: 0,
  rawBytes: 0,
  wireBytes: 0,
  ackedBytes: 0,
  remainingBytes: 0,
  dirtyBytesPerSec: 0,
};

/** Adds the counters of earlier attempts to those of the current one. */
export function addCounters(now: TransferCounters, before: TransferCounters): TransferCounters {
  return {
    ...now,
    zeroPages: now.zeroPages + before.zeroPages,
    duplicatePages: now.duplicatePages + before.duplicatePages,
    deltaPages: now.deltaPages + before.deltaPages,
    compressedPages: now.compressedPages + before.compressedPages,
    rawPages: now.rawPages + before.rawPages,
    rawBytes: now.rawBytes + before.rawBytes,
    wireBytes: now.wireBytes + before.wireBytes,
    ackedBytes: now.ackedBytes + before.ackedBytes,
    indexedBytes: (now.indexedBytes ?? 0) + (before.indexedBytes ?? 0),
    referencedBytes: (now.referencedBytes ?? 0) + (before.referencedBytes ?? 0),
  };
}

/**
 * The weight of the newest sample in the moving average of the throughput. At five samples a second,
 * the average covers about half a second.
 */
const SMOOTHING = 0.35;

export class GoodputMeter {
  #bytes = 0;
  #atUs: number | null = null;
  #rate = 0;

  sample(ackedBytes: number, nowUs: number): number {
    if (this.#atUs !== null && nowUs > this.#atUs) {
      const rate = (Math.max(0, ackedBytes - this.#bytes) / (nowUs - this.#atUs)) * 1e6;
      this.#rate = this.#rate === 0 ? rate : this.#rate + SMOOTHING * (rate - this.#rate);
    }
    this.#bytes = ackedBytes;
    this.#atUs = nowUs;
    return this.#rate;
  }
}

const PAGE_BYTES = 4096;

/**
 * Measures the compression ratio: memory bytes per wire byte since the previous sample, excluding
 * zero pages and references to shared storage, which later rounds do not make.
 */
export class CodecGain {
  #memoryBytes = 0;
  #wireBytes = 0;

  sample(transfer: TransferCounters): number {
    const { duplicatePages, deltaPages, compressedPages, rawPages, wireBytes } = transfer;
    const pages = duplicatePages + deltaPages + compressedPages + rawPages;
    const memoryBytes = pages * PAGE_BYTES - (transfer.referencedBytes ?? 0);
    const memory = memoryBytes - this.#memoryBytes;
    const wire = wireBytes - this.#wireBytes;
    this.#memoryBytes = memoryBytes;
    this.#wireBytes = wireBytes;
    return wire > 0 ? Math.max(1, memory / wire) : 1;
  }
}

const SOURCE_PHASES: Readonly<Record<SourcePhase, MigrationPhase>> = {
  idle: 'preflight',
  proposing: 'preflight',
  preparing: 'preflight',
  opening: 'preflight',
  precopy: 'precopy',
  reattaching: 'precopy',
  stopAndCopy: 'stopAndCopy',
  awaitLoaded: 'stopAndCopy',
  strictVerify: 'verifying',
  fencing: 'committing',
  fencePersisting: 'committing',
  fenced: 'committing',
  outcomeUnknown: 'outcomeUnknown',
  committed: 'committing',
  unconfirmed: 'outcomeUnknown',
  switching: 'postcopy',
  postcopy: 'postcopy',
  unfencing: 'failed',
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
  const shownPhase = SOURCE_PHASES[phase];
  return shownPhase === 'failed' && failure?.code === 'ERR_DWCP_CANCELLED'
    ? 'cancelled'
    : shownPhase;
}

/** The steps of a switchover that usually take a few milliseconds of the downtime. */
const BRIEF_PHASES: ReadonlySet<SourcePhase> = new Set(['awaitLoaded', 'fencePersisting']);

/** False if a step of the source can wait for the next periodic status, as a brief one can. */
export function needsImmediateStatus(before: SourcePhase, after: SourcePhase): boolean {
  if (SOURCE_PHASES[before] !== SOURCE_PHASES[after]) return true;
  return before !== after && !BRIEF_PHASES.has(after);
}

export const DESTINATION_PHASES: Readonly<Record<DestinationPhase, MigrationPhase>> = {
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
