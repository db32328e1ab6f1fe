/**
 * Turns the cumulative counters of a link's streams into samples for `StreamClimber`, which tunes
 * the stream count: the bytes per stream in each interval, and whether the link was saturated.
 */
import type { BulkLinkLanes } from '../../ports/transport.ts';
import type { ClimberInput, LaneSample } from './climber.ts';

/**
 * A lane is a slot for one bulk stream. The stream may reconnect under a new id in the same lane.
 */
export interface KnownLane {
  readonly lane: number;
  /** The stream's id, or null until it has first joined the link. */
  readonly stream: number | null;
}

/** How long a stream may take to connect. After that it is sampled as carrying no data. */
const TIMEOUT_US = 3_000_000;
const IDLE_AFTER_US = 3_000_000;

export class LaneMeter {
  #ackedBytes: ReadonlyMap<number, number> = new Map();
  #idlePulls = 0;
  #sampledUs: number;
  #lastTrafficUs: number;
  readonly #missingSinceUs = new Map<number, number>();

  constructor(nowUs: number) {
    this.#sampledUs = nowUs;
    this.#lastTrafficUs = nowUs;
  }

  /** Whether none of the link's data connections has carried data for `IDLE_AFTER_US`. */
  get isIdle(): boolean {
    return this.#sampledUs - this.#lastTrafficUs >= IDLE_AFTER_US;
  }

  /**
   * Returns each stream's acknowledged bytes since the last call. Returns null while a stream is
   * still connecting, because the interval would then mix two different stream counts.
   */
  sample(
    nowUs: number,
    knownLanes: readonly KnownLane[],
    now: BulkLinkLanes,
  ): Omit<ClimberInput, 'nowUs'> | null {
    const ackedBytes = new Map(now.lanes.map((lane) => [lane.stream, lane.ackedBytes]));
    const lanes: LaneSample[] = [];
    let isConnecting = false;
    for (const { lane, stream } of knownLanes) {
      const acked = stream === null ? undefined : ackedBytes.get(stream);
      if (acked === undefined) {
        isConnecting ||= this.#isStillConnecting(lane, nowUs);
        lanes.push({ lane, ackedBytes: 0 });
        continue;
      }
      this.#missingSinceUs.delete(lane);
      lanes.push({ lane, ackedBytes: acked - (this.#ackedBytes.get(stream ?? -1) ?? 0) });
    }
    const totalAckedBytes = lanes.reduce((sum, lane) => sum + lane.ackedBytes, 0);
    const saturated = totalAckedBytes > 0 && now.idlePulls === this.#idlePulls;
    if (totalAckedBytes > 0) this.#lastTrafficUs = nowUs;
    const elapsedUs = nowUs - this.#sampledUs;
    this.#ackedBytes = ackedBytes;
    this.#idlePulls = now.idlePulls;
    this.#sampledUs = nowUs;
    return isConnecting ? null : { elapsedUs, lanes, saturated };
  }

  forget(lane: number): void {
    this.#missingSinceUs.delete(lane);
  }

  #isStillConnecting(lane: number, nowUs: number): boolean {
    const sinceUs = this.#missingSinceUs.get(lane) ?? nowUs;
    this.#missingSinceUs.set(lane, sinceUs);
    return nowUs - sinceUs < TIMEOUT_US;
  }
}
