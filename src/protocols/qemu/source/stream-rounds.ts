/**
 * Pre-copy rounds on QEMU's migration stream. QEMU copies continuously, so a round is one or more
 * of QEMU's passes over the RAM.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { Phases, type Transitions } from '../../phases.ts';
import { execute, type ProcessEffect } from '../../vmm/machine.ts';
import type { StreamRoute } from '../../vmm/source/data-path.ts';
import { DESCRIPTOR_NAME } from '../../vmm/source/dedicated.ts';
import { granted, refused, type SourceEffect } from '../../vmm/source/requests.ts';
import { type MigrationInfo, migrationInfo } from '../../vmm/status.ts';

const PAGE_BYTES = 4096;
/**
 * The share of the downtime limit that the destination QEMU may need for loading pages that have
 * arrived but are not loaded yet (its backlog).
 */
const LOAD_SHARE = 0.5;
/**
 * While the destination QEMU is too far behind in loading pages, a round is extended by extra
 * passes over the RAM. This is the delay before each, which lets the destination catch up.
 */
const FEED_PAUSE_MS = 50;
/**
 * A round ends anyway after this many extra passes in which the destination QEMU did not catch up.
 */
const FEED_PASSES_MAX = 10;
/**
 * How much the destination's estimated loading time must drop for an extra pass to count as
 * progress. It is absolute, because a large backlog shrinks by only a tiny share per pass.
 */
const FEED_GAIN_MS = 5;

type Phase = 'unstarted' | 'copying' | 'draining' | 'measuring' | 'awaitingLoad' | 'between';

const TRANSITIONS: Transitions<Phase> = {
  unstarted: ['copying'],
  copying: ['draining', 'between'],
  draining: ['measuring', 'between'],
  measuring: ['awaitingLoad', 'between'],
  awaitingLoad: ['copying', 'between'],
  between: ['copying'],
};

export type RoundsTag = 'migrate' | 'roundCounts' | 'feed';

export type CarrierEffect =
  | { readonly type: 'setReading'; readonly isReading: boolean }
  /** Answered with `carried` once every byte read from QEMU has reached the destination. */
  | { readonly type: 'drain' }
  /**
   * Ends the round in the stream's transport, and asks it how much is still unsent or unloaded.
   * `pageCount` is the number of non-zero pages that QEMU sent in the round. Answered with
   * `measured`.
   */
  | { readonly type: 'measure'; readonly pageCount: number }
  /**
   * Waits for the destination to report how many pages its QEMU has yet to load. Answered with
   * `loadKnown`.
   */
  | { readonly type: 'awaitLoad' }
  /** Asks for the state of the link and any dedicated connection. Answered with `linkChecked`. */
  | { readonly type: 'checkLink' };

export interface Measurement {
  readonly nowUs: number;
  /** The bytes that were read from the source QEMU but have not reached the destination yet. */
  readonly waitingBytes: number;
  /** The time that the destination QEMU needs to load the pages that have already arrived. */
  readonly loadMs: number;
}

export interface RoundsOptions {
  readonly socketPath: string;
  readonly route: StreamRoute;
  /** The VM runs, and QEMU will not begin the switchover until somebody pauses it. */
  readonly waitsForPause?: boolean;
  readonly maxDowntimeMs: number;
}

type Effects = readonly (ProcessEffect<RoundsTag> | CarrierEffect | SourceEffect<never>)[];

const READ: CarrierEffect = { type: 'setReading', isReading: true };

export class StreamRounds {
  /** The latest answer to `query-migrate`. */
  info: MigrationInfo = migrationInfo({});
  readonly #options: RoundsOptions;
  readonly #phases = new Phases<Phase>('the rounds of a stream', TRANSITIONS, 'unstarted');
  #pass = 0;
  #endsAtPass = 0;
  #roundsDone = 0;
  #startedUs = 0;
  #hasQemuPaused = false;
  /** Consecutive extra passes of this round that did not shrink the destination's backlog. */
  #fruitlessPasses = 0;
  #leastLoadMs = Infinity;
  #report: RoundReport = { sentPages: 0, remainingBytes: 0, elapsedUs: 1, stopped: false };
  /**
   * QEMU's page counters: all pages when the last round ended, all pages when last measured, and
   * non-zero pages when last measured.
   */
  #pagesBefore = 0;
  #pagesMeasured = 0;
  #normalPagesMeasured = 0;

  constructor(options: RoundsOptions) {
    this.#options = options;
  }

  get isInRound(): boolean {
    return !this.#phases.is('unstarted', 'between');
  }

  get hasQemuPaused(): boolean {
    return this.#hasQemuPaused;
  }

  begin(nowUs: number): Effects {
    const { route, socketPath } = this.#options;
    const isFirst = this.#phases.is('unstarted');
    this.#phases.enter('copying');
    // Choose the QEMU pass number at which this round ends. QEMU announces pass 1 when the
    // migration starts, so the first round is over when pass 2 begins.
    const copiesOn = route !== 'whole';
    this.#endsAtPass = Math.max(this.#roundsDone + 2, copiesOn ? this.#pass + 1 : 0);
    this.#startedUs = nowUs;
    this.#fruitlessPasses = 0;
    this.#leastLoadMs = Infinity;
    const uri = route === 'dedicated' ? `fd:${DESCRIPTOR_NAME}` : `unix:${socketPath}`;
    return isFirst ? [execute('migrate', 'migrate', { uri })] : this.#drain();
  }

  passed(pass: number): Effects {
    this.#pass = Math.max(this.#pass, pass);
    return this.#drain();
  }

  /** QEMU has begun the switchover by itself. */
  qemuPaused(): Effects {
    this.#hasQemuPaused = true;
    return this.#drain();
  }

  carried(): Effects {
    if (!this.#phases.is('draining')) return [];
    this.#phases.enter('measuring');
    return [execute('roundCounts', 'query-migrate')];
  }

  counted(query: Outcome<unknown>): Effects {
    if (!this.#phases.is('measuring')) return [];
    return query.ok ? this.measure(query.value) : [READ, ...this.fail(query.error)];
  }

  /**
   * Takes QEMU's page counters from a `query-migrate` reply at the end of a round, and asks the
   * transport for its own figures.
   */
  measure(answer: unknown): Effects {
    this.info = migrationInfo(answer);
    const { normalPages, zeroPages } = this.info;
    const pageCount = Math.max(0, normalPages - this.#normalPagesMeasured);
    this.#normalPagesMeasured = normalPages;
    this.#pagesMeasured = normalPages + zeroPages;
    return [{ type: 'measure', pageCount }];
  }

  reportOf(startedUs: number, { nowUs, waitingBytes }: Measurement): RoundReport {
    return {
      sentPages: Math.max(0, this.#pagesMeasured - this.#pagesBefore),
      remainingBytes: this.info.remainingBytes + waitingBytes,
      elapsedUs: Math.max(1, nowUs - startedUs),
      stopped: this.#hasQemuPaused,
    };
  }

  measured(measurement: Measurement): Effects {
    if (!this.#phases.is('measuring')) return [];
    const { loadMs } = measurement;
    this.#report = this.reportOf(this.#startedUs, measurement);
    if (!this.#isTooMuch(loadMs)) return this.#end(loadMs);
    // The destination seems too far behind in loading pages, but that estimate may be stale. Keep
    // the VM running and wait for the destination's next report.
    this.#phases.enter('awaitingLoad');
    return [{ type: 'awaitLoad' }];
  }

  /**
   * Takes the destination's new estimate of its loading time. If that is too long, extends the
   * round by another pass after a delay, so that the destination can catch up. Gives up when extra
   * passes stop helping.
   */
  loadKnown(loadMs: number): Effects {
    if (!this.#phases.is('awaitingLoad')) return [];
    this.#fruitlessPasses =
      loadMs < this.#leastLoadMs - FEED_GAIN_MS ? 0 : this.#fruitlessPasses + 1;
    if (!this.#isTooMuch(loadMs) || this.#fruitlessPasses > FEED_PASSES_MAX)
      return this.#end(loadMs);
    this.#phases.enter('copying');
    this.#leastLoadMs = Math.min(loadMs, this.#leastLoadMs);
    this.#endsAtPass = this.#pass + 1;
    return [{ type: 'setTimer', tag: 'feed', afterMs: FEED_PAUSE_MS }];
  }

  fail(error: DwcpError): Effects {
    this.#phases.enter('between');
    return [refused('round', error)];
  }

  /**
   * If the round is due to end, stops reading from QEMU and waits until everything read so far has
   * reached the destination. Otherwise, on a slow link, rounds would be counted whose pages had
   * only been buffered.
   */
  #drain(): Effects {
    const isDue = this.#hasQemuPaused || this.#pass >= this.#endsAtPass;
    if (!isDue || !this.#phases.is('copying')) return [];
    this.#phases.enter('draining');
    return [{ type: 'setReading', isReading: false }, { type: 'drain' }];
  }

  #isTooMuch(loadMs: number): boolean {
    return !this.#hasQemuPaused && loadMs > this.#options.maxDowntimeMs * LOAD_SHARE;
  }

  #end(loadMs: number): Effects {
    this.#phases.enter('between');
    this.#roundsDone += 1;
    this.#pagesBefore = this.#pagesMeasured;
    const { sentPages, elapsedUs, remainingBytes } = this.#report;
    // Pages that the destination QEMU has yet to load add to the downtime just as unsent bytes do.
    const loadBytes = Math.ceil((loadMs * sentPages * PAGE_BYTES * 1000) / elapsedUs);
    return [
      READ,
      granted('round', { ...this.#report, remainingBytes: remainingBytes + loadBytes }),
    ];
  }
}
