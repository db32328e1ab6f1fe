/**
 * Pre-copy rounds on QEMU's migration stream. QEMU copies continuously, so a round is one or more
 * of QEMU's passes over the RAM.
 *
 * A round ends with a drain, or a slow link's rounds would count pages that had only been buffered.
 * The guest goes on writing during the drain, and QEMU finds those pages only when it begins another
 * pass. So if little else is left, the round waits for that pass, and counts its pages as remaining.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type QemuProcessEffect } from '../machine.ts';
import { type MigrationInfo, parseMigrationInfo } from '../status.ts';
import type { StreamRoute } from './data-path.ts';
import { requestFailed, requestSucceeded, type SourceReport } from './requests.ts';

type Phase = 'between' | 'copying' | 'draining' | 'counting' | 'awaitingScan' | 'measuring';

const TRANSITIONS: Transitions<Phase> = {
  between: ['copying'],
  copying: ['draining', 'measuring', 'between'],
  draining: ['counting', 'measuring', 'between'],
  counting: ['awaitingScan', 'measuring', 'between'],
  awaitingScan: ['counting', 'measuring', 'between'],
  measuring: ['between'],
};

/** About what the carrier takes from QEMU at once. A larger rest outweighs a drain's writes. */
const BUFFERED_BYTES = 8 * 2 ** 20;

export type RoundsTag = 'roundCounts';

/** What the state machines of both drivers ask of the carrier of QEMU's stream. */
export type StreamTransportEffect =
  /** Answered with `drained` once every byte read from QEMU has reached the destination. */
  | { readonly type: 'drain' }
  /** The switchover has begun, so no drain may hold QEMU back any more. */
  | { readonly type: 'readToEnd' }
  /** Asks how much is still unsent. Answered with `measured`. */
  | { readonly type: 'measure' };

export interface TransportMeasurement {
  readonly nowUs: number;
  /** The bytes that were read from the source QEMU but have not reached the destination yet. */
  readonly undeliveredBytes: number;
}

type Effects = readonly (QemuProcessEffect<RoundsTag> | StreamTransportEffect | SourceReport)[];

export class StreamRounds {
  /** The latest answer to `query-migrate`. */
  info: MigrationInfo = parseMigrationInfo({});
  readonly #route: StreamRoute;
  readonly #phases = new PhaseMachine<Phase>('the rounds of a stream', TRANSITIONS, 'between');
  #currentPass = 0;
  #awaitedPass = 0;
  #roundsDone = 0;
  #roundStartUs = 0;
  #hasQemuPausedVm = false;
  #deliveredPagesAtLastRoundEnd = 0;

  constructor(route: StreamRoute) {
    this.#route = route;
  }

  get isInRound(): boolean {
    return !this.#phases.is('between');
  }

  get awaitsPass(): boolean {
    return this.#phases.is('copying', 'awaitingScan');
  }

  get hasQemuPausedVm(): boolean {
    return this.#hasQemuPausedVm;
  }

  begin(nowUs: number): Effects {
    this.#phases.enter('copying');
    // QEMU announces pass 1 when the migration starts, so the first round is over when pass 2 begins.
    const copiesBetweenRounds = this.#route === 'pages';
    this.#awaitedPass = Math.max(
      this.#roundsDone + 2,
      copiesBetweenRounds ? this.#currentPass + 1 : 0,
    );
    this.#roundStartUs = nowUs;
    return this.#hasQemuPausedVm ? this.#measure() : this.onPass(this.#currentPass);
  }

  onPass(pass: number): Effects {
    this.#currentPass = Math.max(this.#currentPass, pass);
    if (!this.awaitsPass || this.#currentPass < this.#awaitedPass) return [];
    if (this.#phases.is('awaitingScan')) return this.#count();
    this.#phases.enter('draining');
    return [{ type: 'drain' }];
  }

  /** QEMU has begun the switchover by itself. The round ends at once, because the downtime runs. */
  onQemuPaused(): Effects {
    this.#hasQemuPausedVm = true;
    const endsRound = this.isInRound && !this.#phases.is('measuring');
    return [{ type: 'readToEnd' }, ...(endsRound ? this.#measure() : [])];
  }

  onDrained(): Effects {
    if (!this.#phases.is('draining')) return [];
    this.#awaitedPass = this.#currentPass + 1;
    return this.#count();
  }

  onCountersReply(query: Outcome<unknown>): Effects {
    if (!this.#phases.is('counting')) return [];
    if (!query.ok) return this.fail(query.error);
    this.info = parseMigrationInfo(query.value);
    const { pass, remainingBytes } = this.info;
    this.#currentPass = Math.max(this.#currentPass, pass);
    // An unparsed stream is never held back, so QEMU misses no writes during its drain.
    const lacksWrites = this.#route === 'pages' && this.#currentPass < this.#awaitedPass;
    if (!lacksWrites || remainingBytes > BUFFERED_BYTES) return this.#measure();
    this.#phases.enter('awaitingScan');
    return [];
  }

  buildRoundReport(
    startedUs: number,
    { nowUs, undeliveredBytes }: TransportMeasurement,
  ): RoundReport {
    const { normalPages, zeroPages, remainingBytes } = this.info;
    const deliveredPages = normalPages + zeroPages - Math.floor(undeliveredBytes / PAGE_BYTES);
    return {
      sentPages: Math.max(0, deliveredPages - this.#deliveredPagesAtLastRoundEnd),
      remainingBytes: remainingBytes + undeliveredBytes,
      elapsedUs: Math.max(1, nowUs - startedUs),
      stopped: this.#hasQemuPausedVm,
    };
  }

  onMeasurement(measurement: TransportMeasurement): Effects {
    if (!this.#phases.is('measuring')) return [];
    const report = this.buildRoundReport(this.#roundStartUs, measurement);
    this.#phases.enter('between');
    this.#roundsDone += 1;
    this.#deliveredPagesAtLastRoundEnd += report.sentPages;
    return [requestSucceeded('round', report)];
  }

  fail(error: DwcpError): Effects {
    this.#phases.enter('between');
    return [requestFailed('round', error)];
  }

  #count(): Effects {
    this.#phases.enter('counting');
    return [execute('roundCounts', 'query-migrate')];
  }

  #measure(): Effects {
    this.#phases.enter('measuring');
    return [{ type: 'measure' }];
  }
}
