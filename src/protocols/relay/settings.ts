/** A relay's operator settings, and the choice of connections to encode. */
import type { BulkPathFacts } from '../../ports/transport.ts';

export const ENCODE_CHOICES = ['auto', 'always', 'never'] as const;

export interface RelaySettings {
  /** Applies to both directions of the connections that originate on this host. */
  readonly encode: (typeof ENCODE_CHOICES)[number];
  /** The limit on all traffic to one peer, after encoding; 0 for no limit. */
  readonly maxBytesPerSec: number;
  /** How long a client may wait for the NBD server's handshake. The VM is paused meanwhile. */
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

/**
 * An NBD handshake takes two round trips when transcoded, and five otherwise. The rest allows for
 * packet loss and the gate's ownership check.
 */
const HANDSHAKE = { roundTrips: 15, slackUs: 2_500_000, maxUs: 5_000_000 };

export function handshakeTimeoutUs(
  { handshakeTimeoutMs }: RelaySettings,
  path: Pick<BulkPathFacts, 'rttMinUs'> | null,
): number {
  if (handshakeTimeoutMs !== 'auto') return handshakeTimeoutMs * 1000;
  const { roundTrips, slackUs, maxUs } = HANDSHAKE;
  return path?.rttMinUs ? Math.min(maxUs, slackUs + roundTrips * path.rttMinUs) : maxUs;
}

/** A shorter round-trip time suggests a LAN, which is usually faster than compression. */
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
