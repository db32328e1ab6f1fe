/** The codecs by themselves, for benchmarks and tests. See `native/binding/codec_binding.cc`. */
import type { CodecPolicy } from '../ports/transport.ts';
import { untypedAddon } from './addon.ts';

export interface CodecChoice {
  readonly codec: 'none' | 'lz4' | 'zstd' | 'chain';
  readonly level: number;
}

/** The result of one codec on one chunk. */
export interface CodecChunkResult extends CodecChoice {
  readonly encodedBytes: number;
  /** Processor time. */
  readonly cpuUs: number;
}

/**
 * The engine's logic for choosing a codec from measured rates. It reads no clock; the caller passes
 * the times.
 */
export interface CodecChooser {
  setPolicy(
    kind: CodecPolicy['kind'],
    codec: string,
    level: number,
    wireBytesPerSec?: number,
    lz4BytesPerSec?: number,
  ): void;
  /**
   * The codec for the next chunk. `isLinkFull` says whether the encoders or the link had to wait, if
   * either. `backlogBytes` are encoded, and wait for the wire.
   */
  next(isLinkFull?: boolean, backlogBytes?: number): CodecChoice;
  best(): CodecChoice;
  encoded(rawBytes: number, tookUs: number, run: CodecChunkResult): void;
  acknowledged(bytes: number, tookUs: number, isLinkUnderused: boolean): void;
}

export interface SampleEncodingStats {
  readonly zeroPages: number;
  readonly compressedPages: number;
  readonly rawPages: number;
  readonly chunks: number;
  /** The encoded size, including each chunk's header and page map. */
  readonly wireBytes: number;
  /** The CPU time of one thread for the zero scan, digest, copy and codec. */
  readonly encodeUs: number;
  /** The CPU time of one thread for the codec and checks, without writing the pages. */
  readonly decodeUs: number;
  /** The codec that the policy would choose for the next chunk. */
  readonly last: CodecChoice;
}

export interface CodecAddon {
  readonly CodecChooser: new (workers: number) => CodecChooser;
  encodeSample(
    pages: Uint8Array,
    kind: CodecPolicy['kind'],
    codec: string,
    level: number,
    chunkBytes: number,
    wireBytesPerSec: number,
  ): SampleEncodingStats;
}

const addon = untypedAddon as CodecAddon;

export interface EncodeSampleOptions {
  /** The data to encode, in whole pages. The call throws if any page differs after decoding. */
  readonly pages: Uint8Array;
  readonly policy: CodecPolicy;
  readonly chunkBytes: number;
  /** The link's bandwidth, for an adaptive policy; 0 if unknown. */
  readonly wireBytesPerSec: number;
}

/** Encodes and decodes pages as sender and receiver do, on this thread. */
export function encodeSample(options: EncodeSampleOptions): SampleEncodingStats {
  const { pages, policy, chunkBytes, wireBytesPerSec } = options;
  const { codec, level } = policy.kind === 'fixed' ? policy : { codec: 'none', level: 0 };
  return addon.encodeSample(pages, policy.kind, codec, level, chunkBytes, wireBytesPerSec);
}

export const CodecChooser = addon.CodecChooser;
