/** The native engine's calls that set a link's encoding, and probe its rate for that. */
import type { NativeEngine } from '../native.ts';
import type { BandwidthProbe, CodecPolicy } from '../ports/transport.ts';
import { assert } from '../util/assert.ts';
import { lz4BytesPerSec } from './encoder-capacity.ts';

/** The highest level of zstd. */
const ZSTD_LEVEL_MAX = 22;

export function setCodecPolicy(engine: NativeEngine, link: number, policy: CodecPolicy): void {
  const { kind } = policy;
  const { codec, level } = kind === 'fixed' ? policy : { codec: '', level: 0 };
  assert(Number.isInteger(level) && level >= 0 && level <= ZSTD_LEVEL_MAX, `no level ${level}`);
  const { wireBytesPerSec = 0 } = kind === 'adaptive' ? policy : {};
  engine.setCodecPolicy(link, kind, codec, level, wireBytesPerSec, lz4BytesPerSec());
}

export function openBandwidthProbe(
  engine: NativeEngine,
  link: number,
  bytes: number,
): BandwidthProbe | null {
  const handle = engine.openProbe(link, bytes);
  if (handle === null) return null;
  return {
    progress: () => engine.probeProgress(handle) ?? { deliveredBytes: 0, rates: [] },
    close: () => engine.closeTransfer(handle),
  };
}
