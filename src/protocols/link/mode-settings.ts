/** The settings of each link mode. A value that the operator fixed holds in every mode. */
import type { LinkMode } from '../../ports/link-mode.ts';
import type { CongestionControl } from '../../ports/transport.ts';

/**
 * The operator's settings for all links. `auto` takes the value from each link's mode, which is a
 * tuning preset such as `datacenter`.
 */
export interface ConfiguredLinkSettings {
  readonly streams: number | 'auto';
  readonly congestionControl: CongestionControl | 'auto';
  readonly chunkBytes: number | 'auto';
}

export interface StreamCountBounds {
  readonly start: number;
  readonly min: number;
  readonly max: number;
}

export interface ChunkSizeBounds {
  readonly startBytes: number;
  readonly minBytes: number;
  readonly maxBytes: number;
}

export interface LinkSettings {
  readonly mode: LinkMode;
  readonly streams: StreamCountBounds;
  readonly congestionControl: CongestionControl;
  readonly chunk: ChunkSizeBounds;
  /** A stream is closed if sent data stays unacknowledged for this long. */
  readonly unreadTimeoutMs: number;
  /** The link is considered lost if nothing is received from the peer for this long. */
  readonly silenceTimeoutMs: number;
}

const KIB = 2 ** 10;
const MIB = 2 ** 20;

const SETTINGS_BY_MODE: Readonly<Record<LinkMode, LinkSettings>> = {
  datacenter: {
    mode: 'datacenter',
    streams: { start: 4, min: 1, max: 64 },
    // On a short network path, packet loss does mean congestion, as CUBIC assumes. Every kernel has
    // CUBIC.
    congestionControl: 'cubic',
    // Large chunks, because each costs a thread wake-up, and resending one is cheap on this
    // network.
    chunk: { startBytes: MIB, minBytes: 256 * KIB, maxBytes: MIB },
    unreadTimeoutMs: 15_000,
    silenceTimeoutMs: 5_000,
  },
  hybrid: {
    mode: 'hybrid',
    streams: { start: 6, min: 2, max: 64 },
    congestionControl: 'bbr',
    // Half this size would compress to 2 % more bytes.
    chunk: { startBytes: MIB, minBytes: 64 * KIB, maxBytes: MIB },
    unreadTimeoutMs: 20_000,
    silenceTimeoutMs: 10_000,
  },
  internet: {
    mode: 'internet',
    // One BBR stream fills most paths, and more streams only compete. The second stream carries on
    // when the first breaks.
    streams: { start: 2, min: 2, max: 128 },
    // Loss says little about congestion on a long path. BBR follows the delivery rate instead.
    congestionControl: 'bbr',
    // Small chunks reduce both the resend after a broken stream and head-of-line blocking. Much
    // smaller ones compress badly: at 16 KiB they take a quarter more bytes.
    chunk: { startBytes: 256 * KIB, minBytes: 256 * KIB, maxBytes: MIB },
    // Long enough for a routing change to settle, after which the streams simply continue.
    unreadTimeoutMs: 30_000,
    silenceTimeoutMs: 15_000,
  },
};

export function resolveLinkSettings(
  mode: LinkMode,
  configuredSettings: ConfiguredLinkSettings,
): LinkSettings {
  const preset = SETTINGS_BY_MODE[mode];
  const { streams, chunkBytes, congestionControl } = configuredSettings;
  return {
    ...preset,
    streams: streams === 'auto' ? preset.streams : { start: streams, min: streams, max: streams },
    congestionControl: congestionControl === 'auto' ? preset.congestionControl : congestionControl,
    chunk:
      chunkBytes === 'auto'
        ? preset.chunk
        : { startBytes: chunkBytes, minBytes: chunkBytes, maxBytes: chunkBytes },
  };
}
