/** The shape of an emulated link, and the named profiles that the benchmarks use. */

export interface WanShape {
  /** The rate of IP packets, headers included. 0 is unlimited. */
  readonly rateBitsPerSec: number;
  /** The round trip of an idle link. */
  readonly roundTripMs: number;
  /** The most extra round-trip delay. Each direction gets half. */
  readonly jitterMs: number;
  /** Share of the packets of each direction. */
  readonly lossPercent: number;
  /** The mean length of a loss burst in packets. 1 means independent losses. */
  readonly burstPackets: number;
  /** The share of packets lost during a burst. */
  readonly badLossPercent: number;
  /** The queue limit of one direction. Packets beyond the limit are dropped. */
  readonly queueBytes: number;
  /** Whether jitter lets packets overtake. */
  readonly reorder: boolean;
  /** Everything sent is lost. */
  readonly cut: boolean;
}

const QUEUE_BYTES_MIN = 64 * 1500;

export type WanProfile = 'metro' | 'wan' | 'long' | 'bad';

export const PROFILES: Readonly<Record<WanProfile, WanShape>> = {
  metro: shapeWithDefaults({ rateBitsPerSec: 1e9, roundTripMs: 10 }),
  wan: shapeWithDefaults({ rateBitsPerSec: 100e6, roundTripMs: 40, lossPercent: 0.1 }),
  long: shapeWithDefaults({ rateBitsPerSec: 200e6, roundTripMs: 150, lossPercent: 0.5 }),
  bad: shapeWithDefaults({
    rateBitsPerSec: 20e6,
    roundTripMs: 200,
    lossPercent: 2,
    burstPackets: 8,
  }),
};

/** Fills in the defaults: no jitter, no loss, and a queue of one bandwidth-delay product. */
export function shapeWithDefaults(
  overrides: Partial<WanShape> & Pick<WanShape, 'rateBitsPerSec' | 'roundTripMs'>,
): WanShape {
  return {
    jitterMs: 0,
    lossPercent: 0,
    burstPackets: 1,
    badLossPercent: 100,
    queueBytes: queueBytesFor(overrides.rateBitsPerSec, overrides.roundTripMs),
    reorder: false,
    cut: false,
    ...overrides,
  };
}

function queueBytesFor(rateBitsPerSec: number, roundTripMs: number): number {
  return Math.max(QUEUE_BYTES_MIN, Math.round((rateBitsPerSec / 8) * (roundTripMs / 1000)));
}
