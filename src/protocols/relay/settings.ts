/** A relay's operator settings, and the choice of connections to encode. */
import type { BulkPathFacts } from '../../ports/transport.ts';

export const ENCODE_CHOICES = ['auto', 'always', 'never'] as const;

export interface RelaySettings {
  /** Holds for connections that begin on this host, in both directions. */
  readonly encode: (typeof ENCODE_CHOICES)[number];
  /** The limit on all traffic to one peer, after encoding; 0 for no limit. */
  readonly maxBytesPerSec: number;
  /** How long a program may wait for a disk's server. The guest stands still meanwhile. */
  readonly handshakeTimeoutMs: number | 'auto';
  /** How long connections wait for a link that is down. */
  readonly maxCutMs: number;
}

export const RELAY_DEFAULTS: RelaySettings = {
  encode: 'auto',
  maxBytesPerSec: 0,
  handshakeTimeoutMs: 'auto',
  maxCutMs: 300_000,
};

/** A handshake takes two round trips encoded and five plain. The rest is for lost packets, and the gate's question. */
const HANDSHAKE = { roundTrips: 15, slackUs: 2_500_000, maxUs: 5_000_000 };

export function handshakeTimeoutUs(
  { handshakeTimeoutMs }: RelaySettings,
  path: Pick<BulkPathFacts, 'rttMinUs'> | null,
): number {
  if (handshakeTimeoutMs !== 'auto') return handshakeTimeoutMs * 1000;
  const { roundTrips, slackUs, maxUs } = HANDSHAKE;
  return path?.rttMinUs ? Math.min(maxUs, slackUs + roundTrips * path.rttMinUs) : maxUs;
}

/** A way that is shorter lies within one building, where wires are mostly faster than a codec. */
const NEAR_US = 1_000;

/** `path` is null before the first link. */
export function shouldEncode(
  { encode, maxBytesPerSec }: RelaySettings,
  path: Pick<BulkPathFacts, 'streams' | 'rttMinUs'> | null,
): boolean {
  if (encode !== 'auto') return encode === 'always';
  const isNear = path !== null && path.streams > 0 && path.rttMinUs < NEAR_US;
  return maxBytesPerSec > 0 || !isNear;
}
