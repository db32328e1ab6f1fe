/**
 * The operator's settings for the relay, which carries QEMU migration connections between hosts,
 * and the rule for which connections are compressed.
 */
import type { BulkPathStats } from '../../ports/transport.ts';

export const ENCODE_CHOICES = ['auto', 'always', 'never'] as const;

export interface RelaySettings {
  /**
   * Whether to compress and deduplicate data. Applies to both directions of the connections that
   * originate on this host.
   */
  readonly encode: (typeof ENCODE_CHOICES)[number];
  /** The limit on all traffic to one peer, after encoding; 0 for no limit. */
  readonly maxBytesPerSec: number;
  /** How long a client may wait for the NBD server's handshake. The VM is paused meanwhile. */
  readonly handshakeTimeoutMs: number | 'auto';
  /** How long relayed connections are kept open while the link to their peer is down. */
  readonly maxCutMs: number;
}

export const RELAY_DEFAULTS: RelaySettings = {
  encode: 'auto',
  maxBytesPerSec: 0,
  handshakeTimeoutMs: 'auto',
  maxCutMs: 300_000,
};

/**
 * The parts of the automatic timeout for a disk copy's NBD handshake. The handshake takes two round
 * trips if the relay re-encodes it, and five otherwise. The rest allows for packet loss and for
 * asking the agent who owns the VM.
 */
const NBD_HANDSHAKE_TIMING = { roundTrips: 15, slackUs: 2_500_000, maxUs: 5_000_000 };

export function handshakeTimeoutUs(
  { handshakeTimeoutMs }: RelaySettings,
  path: Pick<BulkPathStats, 'rttMinUs'> | null,
): number {
  if (handshakeTimeoutMs !== 'auto') return handshakeTimeoutMs * 1000;
  const { roundTrips, slackUs, maxUs } = NBD_HANDSHAKE_TIMING;
  return path?.rttMinUs ? Math.min(maxUs, slackUs + roundTrips * path.rttMinUs) : maxUs;
}

/**
 * Below this round-trip time the peer is assumed to be on a LAN, where compression does not pay.
 */
const LAN_RTT_THRESHOLD_US = 1_000;

/**
 * Whether to compress a new connection's data. `path` is null if the peer has not connected yet.
 */
export function shouldEncode(
  { encode, maxBytesPerSec }: RelaySettings,
  path: Pick<BulkPathStats, 'streams' | 'rttMinUs'> | null,
): boolean {
  if (encode !== 'auto') return encode === 'always';
  const isOnLan = path !== null && path.streams > 0 && path.rttMinUs < LAN_RTT_THRESHOLD_US;
  return maxBytesPerSec > 0 || !isOnLan;
}
