/**
 * Pre-copy rounds on QEMU's migration stream. QEMU copies continuously, so a round is one or more
 * of QEMU's passes over the RAM.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { Phases, type Transitions } from '../../phases.ts';
import { execute, type ProcessEffect } from '../machine.ts';
import { type MigrationInfo, migrationInfo } from '../status.ts';
import { granted, refused, type SourceEffect } from './requests.ts';

const PAGE_BYTES = 4096;
/** The share of the downtime budget that the destination QEMU may spend on loading its backlog. */
const LOAD_SHARE = 0.5;
/** The pause before each extra pass while the destination's backlog exceeds that share. */
const FEED_PAUSE_MS = 50;
/** The round ends anyway after this many passes that do not shrink the destination's backlog. */
const FEED_PASSES_MAX = 10;
/**
 * The least reduction of the backlog that counts as progress. It is absolute, because a large
 * backlog shrinks by only a tiny share per pass.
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
  /** Tells the carrier how many non-zero pages QEMU sent in the round. Answered with `measured`. */
  | { readonly type: 'measure'; readonly pageCount: number }
  /** Answered with `loadKnown`. */
  | { readonly type: 'awaitLoad' };

export interface Measurement {
  readonly nowUs: number;
  /** Read from QEMU, and not at the destination yet. */
  readonly waitingBytes: number;
  /** The time that the destination QEMU needs to load its backlog. */
  readonly loadMs: number;
}

export interface RoundsOptions {
  readonly socketPath: string;
  readonly byPages: boolean;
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
    const { byPages, socketPath } = this.#options;
    const isFirst = this.#phases.is('unstarted');
    this.#phases.enter('copying');
    // QEMU counts the scan at the beginning as its first pass.
    this.#endsAtPass = Math.max(this.#roundsDone + 2, byPages ? this.#pass + 1 : 0);
    this.#startedUs = nowUs;
    this.#fruitlessPasses = 0;
    this.#leastLoadMs = Infinity;
    return isFirst ? [execute('migrate', 'migrate', { uri: `unix:${socketPath}` })] : this.#drain();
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

  /** `answer` is that of a `query-migrate` at the end of a round. */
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
    // The estimate may be stale, so the VM keeps running until the destination reports again.
    this.#phases.enter('awaitingLoad');
    return [{ type: 'awaitLoad' }];
  }

  /** Extends the round by a delayed pass, so that the destination can catch up, until extra passes stop helping. */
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
   * Stops reading from QEMU and waits until the carrier's backlog has arrived before measuring the
   * round. On a slow link, rounds that made no progress would otherwise be counted.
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
    // The destination's backlog adds to the downtime just as unsent bytes do.
    const loadBytes = Math.ceil((loadMs * sentPages * PAGE_BYTES * 1000) / elapsedUs);
    return [
      READ,
      granted('round', { ...this.#report, remainingBytes: remainingBytes + loadBytes }),
    ];
  }
}
