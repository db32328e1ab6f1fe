/**
 * Pre-copy rounds on QEMU's migration stream. QEMU copies continuously, so a round is one or more
 * of QEMU's passes over the RAM.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type QemuProcessEffect } from '../../vmm/machine.ts';
import type { StreamRoute } from '../../vmm/source/data-path.ts';
import type { DrainEffect } from '../../vmm/source/drain.ts';
import { requestFailed, requestSucceeded, type SourceEffect } from '../../vmm/source/requests.ts';
import { type MigrationInfo, parseMigrationInfo } from '../../vmm/status.ts';

type Phase = 'unstarted' | 'copying' | 'draining' | 'measuring' | 'between';

const TRANSITIONS: Transitions<Phase> = {
  unstarted: ['copying'],
  copying: ['draining', 'between'],
  draining: ['measuring', 'between'],
  measuring: ['between'],
  between: ['copying'],
};

export type RoundsTag = 'migrate' | 'roundCounts';

export type StreamTransportEffect =
  | DrainEffect
  /** Asks the stream's transport how much is still unsent. Answered with `measured`. */
  | { readonly type: 'measure' };

export interface TransportMeasurement {
  readonly nowUs: number;
  /** The bytes that were read from the source QEMU but have not reached the destination yet. */
  readonly undeliveredBytes: number;
}

export interface StreamRoundsOptions {
  readonly socketPath: string;
  readonly route: StreamRoute;
  /** The VM runs, and QEMU will not begin the switchover until somebody pauses it. */
  readonly waitsForPause?: boolean;
}

type Effects = readonly (
  | QemuProcessEffect<RoundsTag>
  | StreamTransportEffect
  | SourceEffect<never>
)[];

export class StreamRounds {
  /** The latest answer to `query-migrate`. */
  info: MigrationInfo = parseMigrationInfo({});
  readonly #options: StreamRoundsOptions;
  readonly #phases = new PhaseMachine<Phase>('the rounds of a stream', TRANSITIONS, 'unstarted');
  #currentPass = 0;
  #passThatEndsRound = 0;
  #roundsDone = 0;
  #roundStartUs = 0;
  #hasQemuPausedVm = false;
  /** QEMU's count of pages when the last round ended, and when last measured. */
  #sentPagesAtLastRoundEnd = 0;
  #totalSentPages = 0;

  constructor(options: StreamRoundsOptions) {
    this.#options = options;
  }

  get isInRound(): boolean {
    return !this.#phases.is('unstarted', 'between');
  }

  get hasQemuPausedVm(): boolean {
    return this.#hasQemuPausedVm;
  }

  begin(nowUs: number): Effects {
    const { route, socketPath } = this.#options;
    const isFirst = this.#phases.is('unstarted');
    this.#phases.enter('copying');
    // Choose the QEMU pass number at which this round ends. QEMU announces pass 1 when the
    // migration starts, so the first round is over when pass 2 begins.
    const copiesBetweenRounds = route === 'pages';
    this.#passThatEndsRound = Math.max(
      this.#roundsDone + 2,
      copiesBetweenRounds ? this.#currentPass + 1 : 0,
    );
    this.#roundStartUs = nowUs;
    const uri = `unix:${socketPath}`;
    return isFirst ? [execute('migrate', 'migrate', { uri })] : this.#drainIfRoundDue();
  }

  onPass(pass: number): Effects {
    this.#currentPass = Math.max(this.#currentPass, pass);
    return this.#drainIfRoundDue();
  }

  /** QEMU has begun the switchover by itself. */
  onQemuPaused(): Effects {
    this.#hasQemuPausedVm = true;
    return [{ type: 'readToEnd' }, ...this.#drainIfRoundDue()];
  }

  onDrained(): Effects {
    if (!this.#phases.is('draining')) return [];
    this.#phases.enter('measuring');
    return [execute('roundCounts', 'query-migrate')];
  }

  onCountersReply(query: Outcome<unknown>): Effects {
    if (!this.#phases.is('measuring')) return [];
    return query.ok ? this.beginMeasurement(query.value) : this.fail(query.error);
  }

  /**
   * Takes QEMU's page counters from a `query-migrate` reply at the end of a round, and asks the
   * transport for its own figures.
   */
  beginMeasurement(answer: unknown): Effects {
    this.info = parseMigrationInfo(answer);
    const { normalPages, zeroPages } = this.info;
    this.#totalSentPages = normalPages + zeroPages;
    return [{ type: 'measure' }];
  }

  buildRoundReport(
    startedUs: number,
    { nowUs, undeliveredBytes }: TransportMeasurement,
  ): RoundReport {
    return {
      sentPages: Math.max(0, this.#totalSentPages - this.#sentPagesAtLastRoundEnd),
      remainingBytes: this.info.remainingBytes + undeliveredBytes,
      elapsedUs: Math.max(1, nowUs - startedUs),
      stopped: this.#hasQemuPausedVm,
    };
  }

  onMeasurement(measurement: TransportMeasurement): Effects {
    if (!this.#phases.is('measuring')) return [];
    const report = this.buildRoundReport(this.#roundStartUs, measurement);
    this.#phases.enter('between');
    this.#roundsDone += 1;
    this.#sentPagesAtLastRoundEnd = this.#totalSentPages;
    return [requestSucceeded('round', report)];
  }

  fail(error: DwcpError): Effects {
    this.#phases.enter('between');
    return [requestFailed('round', error)];
  }

  /**
   * A round ends only when everything read from QEMU has reached the destination. Otherwise, on a
   * slow link, rounds would be counted whose pages had only been buffered.
   */
  #drainIfRoundDue(): Effects {
    const isRoundDueToEnd = this.#hasQemuPausedVm || this.#currentPass >= this.#passThatEndsRound;
    if (!isRoundDueToEnd || !this.#phases.is('copying')) return [];
    this.#phases.enter('draining');
    return [{ type: 'drain' }];
  }
}
