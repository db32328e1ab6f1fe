/**
 * The rule for a link's encoding. Pages are encoded while the wire limits a transfer, be it the
 * network or a bandwidth limit, and go raw while the processors do. The engine then picks each
 * chunk's codec (`native/codec/chooser.h`).
 */
import type { LinkMode } from '../../ports/link-mode.ts';
import type { CodecPolicy } from '../../ports/transport.ts';

/** Both are in bytes per second, and 0 is unlimited. */
export interface LinkBandwidthLimit {
  readonly bytesPerSec: number;
  /**
   * The same without the CPU limit, which encoding would only lower further. Absent on a relay's
   * link, which carries no pages.
   */
  readonly configuredBytesPerSec?: number;
}

export interface EncodingFacts {
  readonly mode: LinkMode;
  /** This host's operator chose the link's mode. */
  readonly isModePinned: boolean;
  /** Null while unknown. */
  readonly networkBytesPerSec: number | null;
  /** 0 is unlimited. */
  readonly limitBytesPerSec: number;
  /** A migration that does not converge has asked for encoding. */
  readonly isEncodingForced: boolean;
}

/** About what one core encodes. A wire that carries more gains little, and loses zero-copy. */
const ENCODER_BYTES_PER_SEC = 400e6;

export function isSlowerThanEncoder(bytesPerSec: number): boolean {
  return bytesPerSec < ENCODER_BYTES_PER_SEC;
}

export function chooseEncoding(facts: EncodingFacts): CodecPolicy {
  if (!shouldEncode(facts)) return { kind: 'raw' };
  const wireRate = Math.min(
    facts.networkBytesPerSec ?? Infinity,
    facts.limitBytesPerSec || Infinity,
  );
  return {
    kind: 'adaptive',
    ...(wireRate < Infinity && { wireBytesPerSec: wireRate }),
  };
}

/**
 * Whether a probe of the network could change the choice. A longer path is not probed, because TCP
 * needs too long to find its rate.
 */
export function isBandwidthProbeUseful({
  mode,
  isModePinned,
  limitBytesPerSec,
}: EncodingFacts): boolean {
  return mode === 'datacenter' && !isModePinned && !isLimitBelowEncoderRate(limitBytesPerSec);
}

function shouldEncode(facts: EncodingFacts): boolean {
  const { mode, networkBytesPerSec: network } = facts;
  if (facts.isEncodingForced || mode === 'internet') return true;
  if (mode === 'datacenter' && facts.isModePinned) return false;
  const isNetworkSlow = network === null ? mode === 'hybrid' : isSlowerThanEncoder(network);
  return isNetworkSlow || isLimitBelowEncoderRate(facts.limitBytesPerSec);
}

function isLimitBelowEncoderRate(limitBytesPerSec: number): boolean {
  return limitBytesPerSec > 0 && isSlowerThanEncoder(limitBytesPerSec);
}
