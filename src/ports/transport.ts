/**
 * The Transport port: a small control channel per peer, and bulk streams that native threads drive.
 * `src/transports/` has the real implementations; the simulator has its own.
 *
 * A control channel uses mutual TLS 1.3, so its peer has a certificate from our CA. A bulk stream
 * joins a link through a keyed challenge and response (see {@link BulkStreamEvent}), so that an
 * unauthenticated connection never reaches the chunk parser.
 */
import type { DwcpError, Outcome } from '../util/errors.ts';
import type { ContentCacheCounters } from './content-cache.ts';
import type { BulkRdmaCounters, RdmaPolicy } from './rdma.ts';
import type { HostPort, RefusedConnections } from './transport/control.ts';
import type {
  ByteReceiveEvent,
  ByteReceiveOptions,
  ByteReceiver,
  ByteSendEvent,
  ByteSender,
  ByteSendOptions,
  PageReceiveOptions,
  PageReceiver,
  PageSender,
  PageSendOptions,
  ReceiveEvent,
  SendEvent,
} from './transport/transfers.ts';

export type * from './transport/control.ts';
export type * from './transport/transfers.ts';

export interface BulkTransport {
  /**
   * `onRefused` reports connections that ended before they joined a link, such as port scans and
   * floods.
   */
  listen(
    address: HostPort,
    onStream: (stream: BulkStream) => void,
    onRefused?: (refused: RefusedConnections) => void,
  ): Outcome<{ readonly port: number }>;
  dial(options: BulkDialOptions): BulkStream;
  openLink(options: BulkLinkOptions): BulkLink;
  /** The counters of this host's content cache. Null without a cache. */
  contentCache(): ContentCacheCounters | null;
  /** Stops threads, closes sockets, frees staging. Idempotent. */
  close(): void;
}

export type CongestionControl = 'cubic' | 'reno' | 'bbr';

export interface BulkDialOptions {
  readonly address: HostPort;
  readonly localAddress: string | null;
  readonly congestionControl: CongestionControl;
  readonly connectTimeoutMs: number;
}

/**
 * One TCP connection. Until {@link BulkStream.attach} it carries only the join handshake: the
 * listener sends `challenge`, the dialler answers with `request`, and the listener answers with
 * `accept`. These are opaque messages of at most 256 bytes, which the link's handshake core creates
 * and verifies.
 */
export interface BulkStream {
  readonly id: number;
  /** Remote address as text, for logs. */
  readonly remote: string;
  subscribe(listener: (event: BulkStreamEvent) => void): void;
  /**
   * Sends a join message: `request` from the dialler, or `accept` from the listener, which then
   * attaches.
   */
  sendJoin(message: Uint8Array): void;
  /** For accepted streams, since a dialler chooses in `dial`. An algorithm that the kernel lacks is ignored. */
  setCongestionControl(name: CongestionControl): void;
  /** From here on the stream carries chunks of `link`. */
  attach(link: BulkLink): void;
  /** Kernel's view of the connection, or null once it is closed. */
  info(): TcpInfo | null;
  close(): void;
}

export type BulkStreamEvent =
  /** Dialler: connected and the listener's 16-byte random challenge is here. */
  | {
      readonly type: 'challenge';
      readonly challenge: Uint8Array;
      /** The algorithm that the kernel reports, which may differ from the request. */
      readonly congestionControl: string;
    }
  /** Listener: the dialler's request, with the challenge it answers. Dialler: the listener's accept. */
  | { readonly type: 'join'; readonly message: Uint8Array; readonly challenge: Uint8Array }
  | { readonly type: 'closed'; readonly error: DwcpError | null };

export interface TcpInfo {
  readonly congestionControl: string;
  readonly rttUs: number;
  readonly rttVarUs: number;
  readonly congestionWindowBytes: number;
  readonly retransmits: number;
  readonly deliveryRateBytesPerSec: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
  readonly pacingRateBytesPerSec: number;
}

export interface BulkLinkOptions {
  readonly peer: string;
  /**
   * The buffer space for this side's unacknowledged chunks, and also the credit that the peer is
   * granted.
   */
  readonly windowBytes: number;
  /** Page bytes per chunk, 4 KiB to 16 MiB. */
  readonly chunkBytes: number;
  /** Without keys, frames carry only a checksum and guest memory is readable on the wire. */
  readonly keys?: BulkKeys | null;
}

/**
 * The keys that encrypt and authenticate one session's frames. The link copies the secrets, so the
 * caller should wipe them afterwards.
 */
export interface BulkKeys {
  readonly keyBits: 128 | 256;
  /** The secrets have 32 bytes each. This side's `sendSecret` is the peer's `receiveSecret`. */
  readonly sendSecret: Uint8Array;
  readonly receiveSecret: Uint8Array;
  /**
   * The bytes encrypted under one key before the next key is derived. Must exceed the window.
   * Default 1 TiB.
   */
  readonly bytesPerKey?: number;
}

/** All bulk transfers to and from one peer, over any number of attached streams. */
export interface BulkLink {
  readonly peer: string;
  /**
   * Chooses whether RDMA queue pairs carry the streams attached from now on. Both sides must pass
   * the same `wish`. A stream without a queue pair falls back to TCP and is counted, or is closed
   * under `require`. `why` is the reason for `off` when RDMA was requested. The last argument says
   * that both sides support zero-copy writes from region to region. Such writes also need an
   * unencrypted link and a transfer that allows them at both ends.
   */
  setRdma(wish: RdmaPolicy, why: string, isZeroCopy?: boolean): void;
  /** One token bucket for all that this link sends; 0 is unlimited. Takes effect at once. */
  setMaxBandwidth(bytesPerSec: number): void;
  /** Sets the encoding from the next chunk on. Chunks already built stay unchanged. The initial policy is `raw`. */
  setCodecPolicy(policy: CodecPolicy): void;
  codecPolicy(): CodecPolicy;
  /**
   * Enables the content cache for transfers opened from now on. Both hosts must have announced a cache. The receiver
   * lists its cached pages, and a sender that encodes sends only their hashes.
   */
  shareContent(): void;
  /**
   * Sends pages that equal a block of this disk as references, until the native handle `contents`
   * is closed. Absent if unsupported.
   */
  shareDisk?(contents: object): void;
  /**
   * Installs the keys of a new session and closes the old session's streams. Their chunks are
   * re-encrypted for the streams attached later. Returns false for a switch between encrypted and
   * unencrypted while transfers are open.
   */
  setKeys(keys: BulkKeys | null): boolean;
  /**
   * Tunes every stream from the next chunk on. Returns null, or the errno name of the first socket that refused. The
   * other sockets are still tuned.
   */
  tune(tuning: BulkLinkTuning): string | null;
  tuning(): BulkTuning;
  pathFacts(): BulkPathFacts;
  counters(): BulkLinkCounters;
  lanes(): BulkLinkLanes;
  sendPages(options: PageSendOptions, listener: (event: SendEvent) => void): PageSender;
  receivePages(options: PageReceiveOptions, listener: (event: ReceiveEvent) => void): PageReceiver;
  sendBytes(options: ByteSendOptions, listener: (event: ByteSendEvent) => void): ByteSender;
  receiveBytes(
    options: ByteReceiveOptions,
    listener: (event: ByteReceiveEvent) => void,
  ): ByteReceiver;
  /** Detaches the streams and fails every open transfer. Idempotent. */
  close(): void;
}

/**
 * How pages are encoded.
 * - `raw`: unencoded, except that zero pages are sent as an index. Uses the least CPU per byte.
 * - `fixed`: always this codec and level, without deltas.
 * - `adaptive`: chosen per chunk, from the cost and gain of encoding and from the link's bandwidth.
 *   Pages that changed little are sent as deltas against the version that the peer acknowledged.
 */
export type CodecPolicy =
  | { readonly kind: 'raw' }
  | { readonly kind: 'fixed'; readonly codec: 'lz4' | 'zstd'; readonly level: number }
  | {
      readonly kind: 'adaptive';
      /** Memory per transfer for the page versions that deltas refer to. Default 256 MiB. 0 disables deltas. */
      readonly baselineBytes?: number;
    };

export interface BulkLinkTuning {
  readonly congestionControl: CongestionControl;
  /** Page bytes per chunk, 4 KiB to 16 MiB. */
  readonly chunkBytes: number;
  /** A stream ends when the peer's host leaves data unacknowledged for this long. */
  readonly unreadTimeoutMs: number;
}

/** The progress of the last {@link BulkLink.tune}. */
export interface BulkTuning {
  readonly chunkBytes: number;
  readonly streams: number;
  /** Streams with an acknowledged chunk from after the change. `effectiveUs` is the time that took. */
  readonly effectiveStreams: number;
  readonly effectiveUs: number;
  /**
   * The longest gap between two received chunks since the change, including the gap that spans the
   * change.
   */
  readonly stallUs: number;
}

/** The kernel's figures for the path to the peer, from up to 8 of the oldest streams. Counters only grow. */
export interface BulkPathFacts {
  /** The number of streams sampled. With 0 the other fields mean nothing. */
  readonly streams: number;
  /** The smallest smoothed round trip among the streams, including local queues. */
  readonly rttUs: number;
  /** The shortest round trip that any sampled stream saw. */
  readonly rttMinUs: number;
  readonly rttVarUs: number;
  readonly segmentsSent: number;
  readonly segmentsResent: number;
  /** The time with data to send. `heldUs` is the part limited by the peer's window or the send buffer. */
  readonly busyUs: number;
  readonly heldUs: number;
  /** The total over all open streams. */
  readonly ackedBytes: number;
  /** As {@link BulkLinkLanes.idlePulls}. */
  readonly idlePulls: number;
}

export interface BulkLinkCounters {
  readonly streams: number;
  /** The bytes on the socket, headers and acknowledgements included. */
  readonly wireBytesSent: number;
  readonly wireBytesReceived: number;
  readonly chunksSent: number;
  readonly chunksReinjected: number;
  readonly chunksLanded: number;
  readonly chunksDuplicate: number;
  readonly chunksCorrupt: number;
  /** The size of the keys in use. 0 when frames carry only a checksum. */
  readonly keyBits: 0 | 128 | 256;
  /** Frames that failed authentication. Each ended its stream. */
  readonly framesForged: number;
  /**
   * Frames that repeated an earlier frame without being a retransmission. Each one closed its
   * stream.
   */
  readonly framesReplayed: number;
  /** Chunks encrypted a second time, under new keys or a fresh nonce. */
  readonly chunksResealed: number;
  readonly stagingBytes: number;
  readonly rdma: BulkRdmaCounters;
}

/** The split of sent data over the streams. The stream count is tuned from the difference of two samples. */
export interface BulkLinkLanes {
  /** Counts the times when a stream had capacity, but no data or no permission to send. */
  readonly idlePulls: number;
  readonly lanes: readonly BulkLane[];
}

export interface BulkLane {
  /** {@link BulkStream.id} */
  readonly stream: number;
  /** The bytes of this stream's chunks that the peer acknowledged. */
  readonly ackedBytes: number;
  /** The algorithm that the kernel reports, which may differ from the request. */
  readonly congestionControl: string;
}
