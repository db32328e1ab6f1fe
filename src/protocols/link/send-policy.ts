/**
 * Decides whether to compress a transfer, by estimating whether it arrives sooner with or without
 * compression. Links in `hybrid` mode decide this per transfer. While the network's rate is
 * unknown, only small transfers go uncompressed.
 */
import type { CodecPolicy } from '../../ports/transport.ts';
import { assert } from '../../util/assert.ts';
import type { Bounds } from './mode-path.ts';

export interface LinkLimit {
  /** 0 is unlimited. */
  readonly bytesPerSec: number;
  /** A limit hides the network's rate, so whoever sets it says whether to compress. */
  readonly compresses?: boolean;
}

export interface SendQuestion {
  readonly bytes: number;
  /** The path's rate; null while unknown. */
  readonly bytesPerSec: number | null;
}

export interface SendPlan {
  readonly like: 'datacenter' | 'internet';
  readonly codec: CodecPolicy;
  readonly reason: string;
}

/** While the network's rate is unknown, transfers smaller than this are sent uncompressed. */
const SMALL_BYTES = 2 ** 20;
/** The start-up cost of encoding: starting worker threads and sampling the data. */
const ENCODE_START_SEC = 0.005;
/**
 * One core's encoding speed, and the fraction of the size that remains. Both are conservative, so
 * encoding is chosen only if it clearly wins.
 */
const ENCODE_BYTES_PER_SEC = 400e6;
const ENCODED_SHARE = 0.6;

export function planSend({ bytes, bytesPerSec }: SendQuestion): SendPlan {
  assert(bytes >= 0, 'the size is not negative');
  if (bytesPerSec === null || bytesPerSec <= 0) {
    const reason = `${bytes} bytes on a path of unknown rate`;
    return bytes < SMALL_BYTES ? raw(reason) : encoded(reason);
  }
  const rawSec = bytes / bytesPerSec;
  // Encoding and sending overlap: the slower of the two counts.
  const busySec = Math.max(bytes / ENCODE_BYTES_PER_SEC, (bytes * ENCODED_SHARE) / bytesPerSec);
  const encodedSec = ENCODE_START_SEC + busySec;
  const reason = `raw ${ms(rawSec)}, encoded ${ms(encodedSec)}`;
  return rawSec <= encodedSec ? raw(reason) : encoded(reason);
}

function raw(reason: string): SendPlan {
  return { like: 'datacenter', codec: { kind: 'raw' }, reason };
}

function encoded(reason: string): SendPlan {
  return { like: 'internet', codec: { kind: 'adaptive' }, reason };
}

function ms(seconds: number): string {
  return `${(seconds * 1000).toFixed(1)} ms`;
}

/** Below this rate compression wins even when it gets only half a core. */
const COMPRESS_BELOW_BYTES_PER_SEC = ENCODE_BYTES_PER_SEC / 2;
/** A network's limit is steady. A busy host can look like a slow network too, but its rate jumps. */
const STEADY_SHARE = 0.2;

/** Whether compression delivers more than this bandwidth limit lets through. */
export function isLowLimit(bytesPerSec: number): boolean {
  return bytesPerSec > 0 && bytesPerSec < COMPRESS_BELOW_BYTES_PER_SEC;
}

/** Notices a network that limits a transfer to less than compression would deliver. */
export class BottleneckWatch {
  #previous: number | null = null;

  /** Takes the next sample's rate. True if it and the one before show the same slow network. */
  step({ most }: Bounds): boolean {
    const previous = this.#previous;
    this.#previous = most;
    if (most === null || previous === null || most >= COMPRESS_BELOW_BYTES_PER_SEC) return false;
    return Math.abs(most - previous) <= STEADY_SHARE * most;
  }
}
