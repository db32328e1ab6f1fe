/**
 * The rule for a link's encoding. Pages are encoded while the wire limits a transfer, be it the
 * network or a bandwidth limit, and go raw while the processors do. The engine then picks each
 * chunk's codec (`native/codec/chooser.h`).
 */
import type { LinkMode } from '../../ports/link-mode.ts';
import type { CodecPolicy, EncoderCapacity } from '../../ports/transport.ts';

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
  /** See `encoderRateOf`. A wire that carries more gains little, and loses zero-copy. */
  readonly encoderBytesPerSec: number;
  /** 0 is unlimited. */
  readonly limitBytesPerSec: number;
  /** A migration that does not converge has asked for encoding. */
  readonly isEncodingForced: boolean;
}

/** QEMU, its relay and the streams need this many, whether or not the pages are encoded. */
const SENDING_CORES = 1;

/**
 * The bytes of pages that the host can encode in a second. It counts on one core even if none is
 * idle, which the scheduler grants, and on no more if the operator limits the agent's CPU time.
 */
export function encoderRateOf(capacity: EncoderCapacity, isCpuLimited: boolean): number {
  const { bytesPerSecPerCore, idleCores, threadsMax } = capacity;
  const spareCores = isCpuLimited ? 0 : Math.min(threadsMax, idleCores - SENDING_CORES);
  return bytesPerSecPerCore * Math.max(1, spareCores);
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
export function isBandwidthProbeUseful(facts: EncodingFacts): boolean {
  return facts.mode === 'datacenter' && !facts.isModePinned && !isLimitBelowEncoderRate(facts);
}

function shouldEncode(facts: EncodingFacts): boolean {
  const { mode, networkBytesPerSec: network, encoderBytesPerSec } = facts;
  if (facts.isEncodingForced || mode === 'internet') return true;
  if (mode === 'datacenter' && facts.isModePinned) return false;
  const isNetworkSlow = network === null ? mode === 'hybrid' : network < encoderBytesPerSec;
  return isNetworkSlow || isLimitBelowEncoderRate(facts);
}

function isLimitBelowEncoderRate({ limitBytesPerSec, encoderBytesPerSec }: EncodingFacts): boolean {
  return limitBytesPerSec > 0 && limitBytesPerSec < encoderBytesPerSec;
}
