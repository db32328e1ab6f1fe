/**
 * Turns the cumulative counters of a link's streams into samples for `StreamCountTuner`, which tunes
 * the stream count: the bytes per stream in each interval, and whether the link was saturated.
 */
import type { BulkLinkLanes } from '../../ports/transport.ts';
import type { LaneThroughputSample, StreamTunerInput } from './stream-count-tuner.ts';

/**
 * A lane is a slot for one bulk stream. The stream may reconnect under a new id in the same lane.
 */
interface LaneAssignment {
  /** The stream's id, or null until it has first joined the link. */
  readonly stream: number | null;
}

/** How long a stream may take to connect. After that it is sampled as carrying no data. */
const STREAM_CONNECT_TIMEOUT_US = 3_000_000;
const IDLE_AFTER_US = 3_000_000;

export class LaneMeter {
  #lastAckedBytesByStream: ReadonlyMap<number, number> = new Map();
  #lastIdlePulls = 0;
  #lastSampleAtUs: number;
  #lastTrafficUs = -Infinity;
  readonly #connectingSinceUsByLane = new Map<number, number>();

  constructor(nowUs: number) {
    this.#lastSampleAtUs = nowUs;
  }

  /** Counts the link as busy, as if it had just carried data. */
  expectTraffic(nowUs: number): void {
    this.#lastTrafficUs = nowUs;
  }

  /** Whether none of the link's data connections has carried data for `IDLE_AFTER_US`. */
  get isIdle(): boolean {
    return this.#lastSampleAtUs - this.#lastTrafficUs >= IDLE_AFTER_US;
  }

  /**
   * `sample` has each stream's acknowledged bytes since the last call. It is null while a stream is
   * still connecting, because the interval would then mix two different stream counts. A lane is
   * lost if its stream has joined, but has no counters any more.
   */
  sample(
    nowUs: number,
    assignments: ReadonlyMap<number, LaneAssignment>,
    counters: BulkLinkLanes,
  ): { sample: Omit<StreamTunerInput, 'nowUs'> | null; lostLanes: readonly number[] } {
    const ackedBytes = new Map(counters.lanes.map((lane) => [lane.stream, lane.ackedBytes]));
    const lanes: LaneThroughputSample[] = [];
    const lostLanes: number[] = [];
    let isConnecting = false;
    for (const [lane, { stream }] of assignments) {
      const acked = stream === null ? undefined : ackedBytes.get(stream);
      if (acked === undefined) {
        if (stream !== null) lostLanes.push(lane);
        isConnecting ||= this.#isStillConnecting(lane, nowUs);
        lanes.push({ lane, ackedBytes: 0 });
        continue;
      }
      this.#connectingSinceUsByLane.delete(lane);
      lanes.push({
        lane,
        ackedBytes: acked - (this.#lastAckedBytesByStream.get(stream ?? -1) ?? 0),
      });
    }
    const totalAckedBytes = lanes.reduce((sum, lane) => sum + lane.ackedBytes, 0);
    const isSaturated = totalAckedBytes > 0 && counters.idlePulls === this.#lastIdlePulls;
    if (totalAckedBytes > 0) this.#lastTrafficUs = nowUs;
    const elapsedUs = nowUs - this.#lastSampleAtUs;
    this.#lastAckedBytesByStream = ackedBytes;
    this.#lastIdlePulls = counters.idlePulls;
    this.#lastSampleAtUs = nowUs;
    return { sample: isConnecting ? null : { elapsedUs, lanes, isSaturated }, lostLanes };
  }

  forget(lane: number): void {
    this.#connectingSinceUsByLane.delete(lane);
  }

  #isStillConnecting(lane: number, nowUs: number): boolean {
    const sinceUs = this.#connectingSinceUsByLane.get(lane) ?? nowUs;
    this.#connectingSinceUsByLane.set(lane, sinceUs);
    return nowUs - sinceUs < STREAM_CONNECT_TIMEOUT_US;
  }
}
