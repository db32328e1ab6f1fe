/**
 * Pre-copy rounds: sends a memory region while the VM writes to it. Dirty pages are found and
 * write-protected before they are read, so every write is either in the sent pages or in the next
 * scan.
 */

import type {
  GuestWrites,
  OutgoingOptions,
  RoundReport,
  SentPages,
  TransferProgress,
} from '../../ports/hypervisor.ts';
import {
  type DigestKey,
  type Digests,
  type DirtyScan,
  type DirtyTracker,
  PAGE_HASH_KEY_BYTES,
  type PageSet,
  type Region,
  type RegionWriteWatch,
} from '../../ports/memory.ts';
import type { PageOperations } from '../../ports/memory-process.ts';
import type { PageSender, SendEvent } from '../../ports/transport.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { attempt } from '../../util/steps.ts';
import { DiskDrains, type GuestDisks } from './disk-drains.ts';
import { FirstRoundSlices } from './first-round.ts';

/** One slice waits behind the one that is being sent, so that the link never idles. */
const SLICES_IN_FLIGHT_MAX = 2;
/** A scan this long matters to the downtime, so a single measurement of it is not trusted. */
const SLOW_SCAN_THRESHOLD_US = 20_000;

export interface DirtyTrackedMemory {
  readonly guestName: string;
  readonly host: PageOperations;
  readonly region: Region;
  readonly tracker: DirtyTracker;
  /** Absent if only the guest's CPUs write. */
  readonly disks?: GuestDisks;
  /**
   * The destination's memory is all zeros, so pages that the guest never touched need not be sent.
   */
  readonly isDestinationRamZeroed?: boolean;
}

export type PageRoundsOptions = Pick<
  OutgoingOptions,
  'link' | 'transferId' | 'epoch' | 'digestKey' | 'profile' | 'onFailure'
>;

interface Round {
  readonly done: Completion<RoundReport>;
  readonly startedUs: number;
  readonly isLast: boolean;
  /** Null unless the round is sent slice by slice. */
  readonly firstRoundSlices: FirstRoundSlices | null;
  /** The batches of pages that are being found or sent, and are not acknowledged yet. */
  unacknowledgedBatches: number;
  sentPages: number;
  /** How long the dirty page scan at its start took. Null if it began without one. */
  scanUs: number | null;
}

export class PageRounds implements SentPages {
  readonly pageHashKey: Uint8Array;
  readonly writes: GuestWrites | undefined;
  readonly #digestKey: DigestKey;
  readonly #host: PageOperations;
  readonly #memory: DirtyTrackedMemory;
  readonly #dirtyPages: PageSet;
  readonly #drains: DiskDrains;
  readonly #sender: PageSender;
  readonly #onFailure: (error: DwcpError) => void;
  #round: Round | null = null;
  /** Null until the first sample. */
  #writeWatch: RegionWriteWatch | null = null;
  #dirtyBytesPerSec = 0;
  /** When the latest round ended, and how many dirty pages it left. */
  #roundEnd: { readonly atUs: number; readonly dirtyPages: number } | null = null;
  #firstRoundSlices: FirstRoundSlices | null = null;
  #pauseRequestedAtUs = 0;
  #latestRoundAtUs = 0;
  #pauseDelayUs = 0;
  #hasTrackingBegun = false;
  /** Set once a round or a scan has failed. Its pages may be in no dirty set, so no round may follow. */
  #failure: DwcpError | null = null;
  #isClosed = false;

  /** Takes ownership of the region and the tracker, and closes them even if it throws. */
  constructor(memory: DirtyTrackedMemory, options: PageRoundsOptions) {
    const { link, transferId, epoch, digestKey, profile, onFailure } = options;
    const { host, region } = memory;
    this.pageHashKey = host.randomBytes(PAGE_HASH_KEY_BYTES);
    this.#digestKey = digestKey;
    this.#host = host;
    this.#memory = memory;
    this.#onFailure = onFailure;
    this.#drains = new DiskDrains(memory.disks, host);
    this.#dirtyPages = host.createPageSet(region.sizeBytes / PAGE_BYTES);
    const { watchWrites } = host;
    this.writes = watchWrites && {
      sample: (done) => {
        if (this.#isClosed) return host.later(() => done(failed(this.aborted())));
        this.#writeWatch ??= watchWrites(region);
        this.#writeWatch.sample(done);
      },
      deferHotPages: () => {
        const watch = this.#writeWatch;
        assert(watch !== null, 'hot pages are deferred only after a sample');
        this.#firstRoundSlices?.filterWith((pages, done) =>
          watch.removeHotPages(pages, this.#dirtyPages, this.#failIfClosed(done)),
        );
      },
    };
    try {
      this.#sender = link.sendPages(
        { transferId, epoch, digestKey, profile, region, isZeroCopy: true },
        (event) => this.#onSendEvent(event),
      );
    } catch (error) {
      memory.tracker.close();
      region.close();
      throw error;
    }
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /**
   * Drops the pages that the destination already has from the dirty set. A page written after this
   * comparison appears in the next scan.
   */
  compareReceived(firstPage: number, hashes: Uint8Array, done: Completion<number>): void {
    const compare = (): void => {
      const compared = attempt(() => {
        if (this.#isClosed) throw this.aborted();
        const pages = { region: this.#memory.region, firstPage, key: this.pageHashKey };
        return this.#host.removeEqualPages(pages, hashes, this.#dirtyPages);
      });
      this.#host.later(() => done(compared));
    };
    if (this.#hasTrackingBegun || this.#isClosed) return compare();
    this.#scan('running', (scanOutcome) => {
      if (!scanOutcome.ok) return done(scanOutcome);
      this.#drains.settle((settled) => (settled.ok ? compare() : done(settled)));
    });
  }

  round(done: Completion<RoundReport>): void {
    this.#latestRoundAtUs = this.#host.nowUs();
    this.#begin(done, false);
  }

  resend(firstPage: number, pageCount: number): void {
    this.#dirtyPages.addRange(firstPage, pageCount);
    this.#sender.forgetSent?.(firstPage, pageCount);
  }

  notePauseRequested(): void {
    this.#pauseRequestedAtUs = this.#host.nowUs();
  }

  /** The VM still ran when the latest round began. A round alone does not show that. */
  noteNotPausedYet(): void {
    this.#pauseDelayUs = Math.floor(this.#latestRoundAtUs - this.#pauseRequestedAtUs);
  }

  /** Sends the last dirty pages. The VM and its devices must be paused. */
  sendLastRound(done: Completion<RoundReport>): void {
    this.#begin(done, true);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.#host.scanDigests(this.#memory.region, firstPage, pageCount, this.#digestKey, done);
  }

  progress(): TransferProgress {
    const { pendingPages, ...counters } = this.#sender.counters();
    const remainingBytes =
      (pendingPages + (this.#round?.firstRoundSlices?.remainingPages ?? 0)) * PAGE_BYTES;
    const zeroPages = counters.zeroPages + (this.#firstRoundSlices?.skippedPages ?? 0);
    return { ...counters, zeroPages, remainingBytes, dirtyBytesPerSec: this.#dirtyBytesPerSec };
  }

  aborted(): DwcpError {
    const { guestName } = this.#memory;
    return new DwcpError('ERR_DWCP_CANCELLED', `the migration of "${guestName}" was aborted`, {
      hint: 'See why the migration ended with: dwcp migrations',
    });
  }

  close(): void {
    if (this.#isClosed) return;
    this.#closeAndStopTracking();
    this.#memory.tracker.close();
  }

  /** As `close`, but the tracker is closed only after `kill`, when that costs nothing. */
  closeAndKill(kill: (done: Completion<void>) => void, done: Completion<void>): void {
    if (this.#isClosed) return kill(done);
    this.#closeAndStopTracking();
    kill((killed) => {
      this.#memory.tracker.close();
      done(killed);
    });
  }

  #closeAndStopTracking(): void {
    this.#isClosed = true;
    this.#sender.close();
    this.#writeWatch?.close();
    this.#memory.tracker.stop?.();
    this.#memory.region.close();
  }

  #begin(done: Completion<RoundReport>, isLast: boolean): void {
    assert(this.#round === null, 'one round at a time');
    const failure = this.#failure;
    if (failure !== null) return this.#host.later(() => done(failed(failure)));
    const startedUs = this.#host.nowUs();
    const firstRoundSlices = isLast ? null : this.#createFirstRoundSlices();
    const round: Round = {
      done,
      startedUs,
      isLast,
      firstRoundSlices,
      unacknowledgedBatches: 0,
      sentPages: 0,
      scanUs: null,
    };
    this.#round = round;
    if (firstRoundSlices !== null) return this.#sendSlices(round, firstRoundSlices);
    round.unacknowledgedBatches += 1;
    this.#scan(isLast ? 'paused' : 'running', (scanOutcome) => {
      if (!scanOutcome.ok) return this.#failRound(round, scanOutcome.error);
      if (this.#round !== round) return;
      round.scanUs = scanOutcome.value.elapsedUs;
      if (isLast) this.#send(round, this.#dirtyPages);
      else this.#sendDirtyPages(round);
    });
  }

  /** Null if tracking has begun already, or if the tracker can only begin with all pages at once. */
  #createFirstRoundSlices(): FirstRoundSlices | null {
    const { host, tracker, isDestinationRamZeroed } = this.#memory;
    const { trackNextSlice } = tracker;
    if (this.#hasTrackingBegun || trackNextSlice === undefined) return null;
    this.#hasTrackingBegun = true;
    this.#firstRoundSlices = new FirstRoundSlices({
      host,
      pageCount: this.#dirtyPages.pageCount,
      trackNextSlice: (into, done) =>
        trackNextSlice(into, isDestinationRamZeroed ? 'skip' : 'read', this.#failIfClosed(done)),
    });
    return this.#firstRoundSlices;
  }

  #sendSlices(round: Round, slices: FirstRoundSlices): void {
    if (
      this.#round !== round ||
      !slices.canPrepareNextSlice ||
      round.unacknowledgedBatches >= SLICES_IN_FLIGHT_MAX
    )
      return;
    round.unacknowledgedBatches += 1;
    slices.next(this.#drains.areSlow ? 'rest' : 'one', (pages) => {
      if (!pages.ok) return this.#failRound(round, pages.error);
      this.#sendSlice(round, pages.value);
      this.#sendSlices(round, slices);
    });
  }

  #sendSlice(round: Round, pages: PageSet): void {
    this.#drains.settle(
      this.#failIfClosed((settled) =>
        settled.ok ? this.#send(round, pages) : this.#failRound(round, settled.error),
      ),
    );
  }

  #sendDirtyPages(round: Round): void {
    this.#drains.settleIfWorthwhile(
      this.#failIfClosed((settled) => {
        if (!settled.ok) return this.#failRound(round, settled.error);
        const pages = this.#host.createPageSet(this.#dirtyPages.pageCount);
        pages.include(this.#dirtyPages);
        if (settled.value === 'settled') this.#dirtyPages.clear();
        this.#send(round, pages);
      }),
    );
  }

  #send(round: Round, pages: PageSet): void {
    if (this.#round !== round) return;
    round.sentPages += pages.size();
    this.#sender.send(pages);
    pages.clear();
  }

  #onSendEvent(event: SendEvent): void {
    if (event.type === 'failed') return this.#handleFailure(event.error);
    const round = this.#round;
    if (round === null) return;
    round.unacknowledgedBatches -= 1;
    if (round.firstRoundSlices !== null) this.#sendSlices(round, round.firstRoundSlices);
    if (round.unacknowledgedBatches === 0) this.#end(round);
  }

  #end(round: Round): void {
    const { sentPages, isLast, startedUs, scanUs, done } = round;
    const elapsedUs = Math.max(1, Math.round(this.#host.nowUs() - startedUs - (scanUs ?? 0)));
    const report = { sentPages, remainingBytes: 0, elapsedUs, stopped: isLast };
    if (isLast) {
      this.#round = null;
      return done(succeeded({ ...report, pauseDelayUs: this.#pauseDelayUs }));
    }
    this.#drains.noteRoundSent();
    this.#scanAfterRound(scanUs, (scanOutcome) => {
      if (!scanOutcome.ok) return this.#failRound(round, scanOutcome.error);
      if (this.#round !== round) return;
      this.#round = null;
      const dirtyPages = this.#dirtyPages.size();
      this.#measureDirtyRate(round, dirtyPages);
      const remainingBytes = dirtyPages * PAGE_BYTES;
      done(succeeded({ ...report, remainingBytes, scanUs: scanOutcome.value }));
    });
  }

  /**
   * Counts the pause before the round and the scan after it too. A held migration's round is so
   * short that it meets either one burst of the guest's writes or none.
   */
  #measureDirtyRate(round: Round, dirtyPages: number): void {
    const previous = this.#roundEnd;
    const nowUs = this.#host.nowUs();
    const sinceUs = previous?.atUs ?? round.startedUs;
    const pausePages = previous === null ? 0 : Math.max(0, round.sentPages - previous.dirtyPages);
    const trackedUs = Math.max(1, round.firstRoundSlices?.meanTrackingAgeUs ?? nowUs - sinceUs);
    const dirtyBytes = (pausePages + dirtyPages) * PAGE_BYTES;
    this.#dirtyBytesPerSec = Math.round((dirtyBytes / trackedUs) * 1e6);
    this.#roundEnd = { atUs: nowUs, dirtyPages };
  }

  /**
   * Scans after a round, and completes with the shorter time of two scans. That one had fewer pages
   * to protect again, and the last scan protects none.
   */
  #scanAfterRound(earlierScanUs: number | null, done: Completion<number>): void {
    this.#scan('running', (scanOutcome) => {
      if (!scanOutcome.ok) return done(scanOutcome);
      const { elapsedUs } = scanOutcome.value;
      if (earlierScanUs === null && elapsedUs > SLOW_SCAN_THRESHOLD_US)
        return this.#scanAfterRound(elapsedUs, done);
      done(succeeded(Math.min(elapsedUs, earlierScanUs ?? elapsedUs)));
    });
  }

  #scan(vmState: 'running' | 'paused', done: Completion<DirtyScan>): void {
    this.#hasTrackingBegun = true;
    const onScanned: Completion<DirtyScan> = (outcome) => {
      if (!outcome.ok) this.#failure = outcome.error;
      done(outcome);
    };
    this.#memory.tracker.scan(this.#dirtyPages, vmState, this.#failIfClosed(onScanned));
  }

  #failIfClosed<T>(done: Completion<T>): Completion<T> {
    return (outcome) => done(this.#isClosed ? failed(this.aborted()) : outcome);
  }

  #handleFailure(error: DwcpError): void {
    if (this.#round !== null) return this.#failRound(this.#round, error);
    if (!this.#isClosed) this.#onFailure(error);
  }

  #failRound(round: Round, error: DwcpError): void {
    if (this.#round !== round) return;
    this.#round = null;
    this.#failure = error;
    round.done(failed(error));
  }
}
