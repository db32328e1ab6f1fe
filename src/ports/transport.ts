/**
 * The Transport port: a tiny control channel per peer, and bulk streams that native threads drive.
 * The real twins are `src/transports/`; the simulator has its own.
 *
 * Identity: a control channel is mutual TLS 1.3, so its peer is a node of our certificate authority.
 * A bulk stream joins a link by a keyed exchange (see {@link BulkStreamEvent}), so that a stranger's
 * socket never reaches the chunk parser.
 */
import type { DwcpError, Outcome } from '../util/errors.ts';
import type { ContentCacheCounters } from './content-cache.ts';
import type { BulkRdmaCounters, RdmaWish } from './rdma.ts';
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
  /** `onRefused` hears of connections that ended before they joined: strangers, scanners, floods. */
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
 * One TCP connection. It carries nothing but its join until {@link BulkStream.attach}.
 * Join, three opaque messages of at most 256 bytes that the link handshake core makes and checks:
 * listener sends `challenge`, dialler answers with `request`, listener answers with `accept`.
 */
export interface BulkStream {
  readonly id: number;
  /** Remote address as text, for logs. */
  readonly remote: string;
  subscribe(listener: (event: BulkStreamEvent) => void): void;
  /** Listener: `accept`, then attach. Dialler: `request`. */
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
  /** Staging that unacknowledged chunks may occupy on this side, and the credit we grant the peer. */
  readonly windowBytes: number;
  /** Page bytes per chunk, 4 KiB to 16 MiB. */
  readonly chunkBytes: number;
  /** Without keys, frames carry only a checksum and guest memory is readable on the wire. */
  readonly keys?: BulkKeys | null;
}

/** The keys that seal one session's frames. The link copies the secrets, so the caller should wipe them afterwards. */
export interface BulkKeys {
  readonly keyBits: 128 | 256;
  /** The secrets have 32 bytes each. This side's `sendSecret` is the peer's `receiveSecret`. */
  readonly sendSecret: Uint8Array;
  readonly receiveSecret: Uint8Array;
  /** The bytes sealed under a key before the next key is derived. Must exceed the window. Default 1 TiB. */
  readonly bytesPerKey?: number;
}

/** Everything between us and one peer, over any number of attached streams. */
export interface BulkLink {
  readonly peer: string;
  /**
   * Chooses whether queue pairs carry the streams attached from now on. Both sides must pass the same `wish`. A stream
   * without a queue pair falls back to TCP and is counted, or ends under `require`. `why` is the reason for `off` when
   * RDMA was requested. `isDirect` says that both sides support region-to-region writes. Such writes also need a link
   * without keys and a transfer that allows them at both ends.
   */
  setRdma(wish: RdmaWish, why: string, isDirect?: boolean): void;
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
  /** Pages that lie on this disk go by name until `contents`, a native handle, is closed. Absent where none do. */
  shareDisk?(contents: object): void;
  /**
   * Installs the keys of a new session and ends the old session's streams. Their chunks are resealed on the streams
   * attached later. Returns false for a switch between sealed and unsealed while transfers are open.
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
 * `raw`: pages as they are, zero pages by name, at the least cost per byte. `fixed`: this codec and level, no
 * deltas. `adaptive`: chosen chunk by chunk, from the cost and gain of encoding and from the wire's rate.
 * Pages that changed little then go as deltas against the version that the peer acknowledged.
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
  /** The longest gap between two landed chunks since the change, including the gap that spans the change. */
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
  /** Frames that were here before and are no re-injection; each ended its stream. */
  readonly framesReplayed: number;
  /** Chunks sealed a second time, under new keys or a fresh nonce. */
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
