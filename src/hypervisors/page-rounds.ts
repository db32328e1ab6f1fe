/**
 * Pre-copy rounds: sends a memory region while the VM writes to it. Dirty pages are found and
 * write-protected before they are read, so every write is either in the sent pages or in the next
 * scan.
 */

import type { OutgoingOptions, RoundReport, TransferProgress } from '../ports/hypervisor.ts';
import {
  type DigestKey,
  type DirtyTracker,
  PAGE_HASH_KEY_BYTES,
  type PageSet,
  type Region,
} from '../ports/memory.ts';
import type { PageHost } from '../ports/memory-process.ts';
import type { PageSender, SendEvent } from '../ports/transport.ts';
import { assert } from '../util/assert.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../util/errors.ts';
import { attempt } from './steps.ts';

const PAGE_BYTES = 4096;

export interface WrittenMemory {
  readonly guestName: string;
  readonly host: PageHost;
  readonly region: Region;
  readonly tracker: DirtyTracker;
  /**
   * Completes when the device writes (DMA) that were in flight at the call have finished. A dirty
   * page scan misses such writes, because the kernel pinned their pages before they were
   * write-protected. Absent if only the guest's CPUs write.
   */
  readonly settle?: (done: Completion<void>) => void;
  /** Lists the pages that were never touched (holes). Reading them would allocate memory. */
  readonly holes?: () => PageSet;
  /**
   * The destination's memory is all zeros, so pages that the guest never touched need not be sent.
   */
  readonly isPeerEmpty?: boolean;
}

export type PageRoundsOptions = Pick<
  OutgoingOptions,
  'link' | 'transferId' | 'epoch' | 'digestKey' | 'profile' | 'onFailure'
>;

interface Round {
  readonly done: Completion<RoundReport>;
  readonly startedUs: number;
  readonly isLast: boolean;
  sentPages: number;
}

export class PageRounds {
  readonly holdKey: Uint8Array;
  readonly #digestKey: DigestKey;
  readonly #host: PageHost;
  readonly #memory: WrittenMemory;
  readonly #dirty: PageSet;
  readonly #sender: PageSender;
  readonly #onFailure: (error: DwcpError) => void;
  #round: Round | null = null;
  #dirtyBytesPerSec = 0;
  #skippedPages = 0;
  #firstHoles: PageSet | null = null;
  /**
   * The pages that the guest never touched (holes), listed once after the final pause. They are not
   * read when memory is compared with the destination's, because reading them would allocate
   * memory.
   */
  #lastHoles: PageSet | null = null;
  #isScanned = false;
  #isClosed = false;

  /** Takes ownership of the region and the tracker, and closes them even if it throws. */
  constructor(memory: WrittenMemory, options: PageRoundsOptions) {
    const { link, transferId, epoch, digestKey, profile, onFailure } = options;
    const { host, region } = memory;
    this.holdKey = host.randomBytes(PAGE_HASH_KEY_BYTES);
    this.#digestKey = digestKey;
    this.#host = host;
    this.#memory = memory;
    this.#onFailure = onFailure;
    this.#dirty = host.createPageSet(region.sizeBytes / PAGE_BYTES);
    try {
      this.#sender = link.sendPages(
        { transferId, epoch, digestKey, profile, region, isZeroCopy: true },
        (event) => this.#sent(event),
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
        const pages = {
          region: this.#memory.region,
          firstPage,
          key: this.holdKey,
          holes: this.#firstHoles,
        };
        return this.#host.removeEqualPages(pages, hashes, this.#dirty);
      });
      this.#host.later(() => done(compared));
    };
    if (this.#isScanned || this.#isClosed) return compare();
    const scanned = this.#scan();
    if (!scanned.ok) return this.#host.later(() => done(scanned));
    this.#settled((settled) => (settled.ok ? compare() : done(settled)));
  }

  round(done: Completion<RoundReport>): void {
    this.#begin(done, false);
  }

  /** Sends the last dirty pages. The VM and its devices must be paused. */
  lastRound(done: Completion<RoundReport>): void {
    this.#begin(done, true);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const digested = attempt(() => {
      this.#lastHoles ??= this.#memory.holes?.() ?? null;
      const { region } = this.#memory;
      return this.#host.digestPages(region, firstPage, pageCount, this.#lastHoles, this.#digestKey);
    });
    this.#host.later(() => done(digested));
  }

  progress(): TransferProgress {
    const { baselineBytes: _, pendingPages, ...counters } = this.#sender.counters();
    const remainingBytes = pendingPages * PAGE_BYTES;
    const zeroPages = counters.zeroPages + this.#skippedPages;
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
    this.#isClosed = true;
    this.#sender.close();
    this.#memory.tracker.close();
    this.#memory.region.close();
  }

  #begin(done: Completion<RoundReport>, isLast: boolean): void {
    assert(this.#round === null, 'one round at a time');
    const round = { done, startedUs: this.#host.nowUs(), isLast, sentPages: 0 };
    const scanned = this.#scan();
    if (!scanned.ok) return this.#host.later(() => done(scanned));
    this.#round = round;
    if (isLast) return this.#send(round);
    this.#settled((settled) => {
      if (settled.ok && !this.#isClosed) return this.#send(round);
      this.#round = null;
      done(settled.ok ? failed(this.aborted()) : settled);
    });
  }

  #settled(done: Completion<void>): void {
    if (this.#memory.settle === undefined) done(succeeded(undefined));
    else this.#memory.settle(done);
  }

  #send(round: Round): void {
    round.sentPages = this.#dirty.size();
    this.#sender.send(this.#dirty);
    this.#dirty.clear();
  }

  #sent(event: SendEvent): void {
    if (event.type === 'failed') return this.#failed(event.error);
    const round = this.#round;
    if (round === null) return;
    this.#round = null;
    const { sentPages, isLast, startedUs, done } = round;
    const elapsedUs = Math.max(1, Math.round(this.#host.nowUs() - startedUs));
    if (!isLast) {
      const scanned = this.#scan();
      if (!scanned.ok) return done(scanned);
    }
    const remainingBytes = this.#dirty.size() * PAGE_BYTES;
    if (!isLast) this.#dirtyBytesPerSec = Math.round((remainingBytes / elapsedUs) * 1e6);
    done(succeeded({ sentPages, remainingBytes, elapsedUs, stopped: isLast }));
  }

  #scan(): Outcome<void> {
    const isFirst = !this.#isScanned;
    this.#isScanned = true;
    return attempt(() => {
      this.#memory.tracker.scan(this.#dirty);
      if (isFirst) this.#skipHoles();
    });
  }

  /**
   * Lists the never-touched pages (holes), and skips sending them if the destination's memory is
   * all zeros. Write protection is already on, so a later write to a hole appears in the next dirty
   * scan.
   */
  #skipHoles(): void {
    const holes = this.#memory.holes?.() ?? null;
    this.#firstHoles = holes;
    if (holes === null || !this.#memory.isPeerEmpty) return;
    this.#dirty.exclude(holes);
    this.#skippedPages = holes.size();
  }

  #failed(error: DwcpError): void {
    const round = this.#round;
    this.#round = null;
    if (round !== null) return round.done(failed(error));
    if (!this.#isClosed) this.#onFailure(error);
  }
}
