/**
 * The source's estimate of the destination QEMU's backlog: the pages that it has yet to load, and
 * its loading rate. That backlog adds to the downtime, so the VM is paused only once it fits the
 * limit.
 */
export interface LoadReport {
  /** How many pre-copy rounds had ended when the destination made this report. */
  readonly round: number;
  readonly unfedPages: number;
  /** The rate at which the destination QEMU loads pages; 0 until it has been given any. */
  readonly loadBytesPerSec: number;
}

const PAGE_BYTES = 4096;
/**
 * The rate assumed until the first measurement. It is lower than any rate that we have seen QEMU
 * load at.
 */
const UNMEASURED_BYTES_PER_SEC = 100e6;

export class Load {
  /**
   * The page count of each finished pre-copy round that the destination has not yet reported on.
   */
  #sent: number[] = [];
  #firstRound = 0;
  #report: LoadReport = { round: 0, unfedPages: 0, loadBytesPerSec: 0 };

  /**
   * Records the end of a pre-copy round. `sentPages` is how many of its pages the destination QEMU
   * must load.
   */
  roundEnded(sentPages: number): void {
    this.#sent.push(sentPages);
  }

  reported(report: LoadReport): void {
    if (report.round < this.#report.round) return;
    this.#report = report;
    // The destination's report covers every pre-copy round that had ended when it was made.
    const covered = Math.min(this.#sent.length, Math.max(0, report.round - this.#firstRound));
    this.#sent = this.#sent.slice(covered);
    this.#firstRound += covered;
  }

  /** Whether the destination's last progress report covers every pre-copy round that has ended. */
  isKnown(): boolean {
    return this.#sent.length === 0;
  }

  /**
   * How many pages the destination QEMU has yet to load. This is an upper bound, because a page
   * that was sent in two rounds counts twice.
   */
  unfedPages(): number {
    return this.#report.unfedPages + this.#sent.reduce((sum, pages) => sum + pages, 0);
  }

  /** The estimated time that the destination QEMU needs to load its backlog of pages. */
  loadMs(): number {
    const { loadBytesPerSec } = this.#report;
    const rate = loadBytesPerSec > 0 ? loadBytesPerSec : UNMEASURED_BYTES_PER_SEC;
    return ((this.unfedPages() * PAGE_BYTES) / rate) * 1000;
  }

  /** Whether the destination QEMU can load its backlog of pages within the downtime limit. */
  fits(maxDowntimeMs: number): boolean {
    return this.loadMs() <= maxDowntimeMs;
  }
}
