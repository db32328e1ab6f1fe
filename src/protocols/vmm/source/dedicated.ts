/**
 * When QEMU may write its stream to a dedicated connection, past dwcp's engine. That is much faster,
 * but the engine can then neither compress, limit nor resume the stream. If one of these is needed
 * after all, the copy starts over through the engine.
 */

import type { DedicatedCounters } from '../../../ports/transport.ts';
import { formatRate } from '../../../util/units.ts';

/** The name under which QEMU holds the connection's descriptor. */
export const STREAM_FD_NAME = 'dwcp-stream';

export interface LinkEncodingState {
  /** The link sends pages as they are, without compression or deduplication. */
  readonly sendsUnencodedPages: boolean;
  readonly hasBandwidthLimit: boolean;
  /** Only its bandwidth limit makes the link encode. Default false. */
  readonly encodesDueToBandwidthLimit?: boolean;
}

/**
 * Below this rate, compression is worth a new start. The link cannot notice that a network has
 * slowed down since its probe, because it measures only what the engine sends. At 1 Gbit/s the lost
 * seconds could make the migration slower than QEMU alone.
 */
const DEDICATED_BYTES_PER_SEC_MIN = 100e6;
/** The network must have held the stream up for this long before its rate is believed. */
const RATE_SAMPLE_DURATION_MIN_US = 2_000_000;

/** Why the link needs the engine now, or null if it does not. */
export function reasonToUseBulkTransport(
  link: LinkEncodingState,
  sent?: DedicatedCounters,
): string | null {
  if (link.hasBandwidthLimit || link.encodesDueToBandwidthLimit)
    return 'the link has a bandwidth limit';
  if (!link.sendsUnencodedPages) return 'the link compresses';
  if (sent === undefined || sent.networkUs < RATE_SAMPLE_DURATION_MIN_US) return null;
  const bytesPerSec = (sent.ackedBytes * 1e6) / sent.networkUs;
  if (bytesPerSec >= DEDICATED_BYTES_PER_SEC_MIN) return null;
  return `the network carried only ${formatRate(bytesPerSec)}`;
}
