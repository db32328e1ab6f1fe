/**
 * The networking interface between hosts: a small control channel per peer, and bulk streams (data
 * connections) that native threads drive. `src/transports/` has the real implementations; the
 * simulator has its own.
 *
 * A control channel uses mutual TLS 1.3, so its peer has a certificate from our CA. A bulk stream
 * must answer a keyed challenge (see {@link BulkStreamEvent}) before it joins the link to a peer,
 * so that an unauthenticated connection never reaches the chunk parser.
 */
import type { Completion, DwcpError, Outcome } from '../util/errors.ts';
import type { ContentCacheCounters } from './content-cache.ts';
import type { Region } from './memory.ts';
import type { BulkRdmaCounters, RdmaPolicy } from './rdma.ts';
import type { CongestionControl, HostPort, RefusedConnections } from './transport/control.ts';
import type { PageSharing } from './transport/page-sharing.ts';
import type { PipeListener, PipeOptions, PipeReader, PipeWriter } from './transport/pipes.ts';
import type { SharedStorage } from './transport/storage.ts';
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
  TransferIdentity,
} from './transport/transfers.ts';

export type * from './transport/control.ts';
export type * from './transport/page-sharing.ts';
export type * from './transport/pipes.ts';
export type * from './transport/storage.ts';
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
  /**
   * The counters of this host's cache of pages from earlier migrations, or null if it has no such
   * cache.
   */
  contentCache(): ContentCacheCounters | null;
  /** The total time for which the native engine's lock has been held. */
  lockHeldMs?(): number;
  /** Stops the native threads, closes all sockets and frees the transfer buffers. Idempotent. */
  close(): void;
}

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
   * Sends this side's handshake message: the dialler's `request`, or the listener's `accept`. The
   * listener then calls `attach`.
   */
  sendJoin(message: Uint8Array): void;
  /**
   * Sets the TCP congestion control of an accepted connection; a dialler sets it in `dial`. An
   * algorithm that the kernel lacks is ignored.
   */
  setCongestionControl(name: CongestionControl): void;
  /** Ends the handshake. From now on this connection carries data chunks of `link`. */
  attach(link: BulkLink): void;
  /** Kernel's view of the connection, or null once it is closed. */
  info(): TcpInfo | null;
  close(): void;
}

export type BulkStreamEvent =
  /**
   * On the dialling side: the connection is up, and the listener's 16-byte challenge has arrived.
   */
  | {
      readonly type: 'challenge';
      readonly challenge: Uint8Array;
      /**
       * The TCP congestion control that the kernel reports; it may differ from the requested one.
       */
      readonly congestionControl: string;
    }
  /**
   * The peer's handshake message arrived. The listener gets the dialler's `request`, with the
   * challenge that it answers. The dialler gets the listener's `accept`.
   */
  | { readonly type: 'join'; readonly message: Uint8Array; readonly challenge: Uint8Array }
  | { readonly type: 'closed'; readonly error: DwcpError | null };

export interface TcpInfo {
  readonly bytesSent: number;
}

export interface BulkLinkOptions {
  readonly peer: string;
  /**
   * The buffer space for this side's unacknowledged chunks. The peer may have the same number of
   * unacknowledged bytes in flight to this side.
   */
  readonly windowBytes: number;
  /** Page bytes per chunk, 4 KiB to 16 MiB. */
  readonly chunkBytes: number;
  /** Without keys, frames carry only a checksum and guest memory is readable on the wire. */
  readonly keys?: BulkKeys | null;
  /** Called when this side opens a transfer in which it sends. */
  readonly onSend?: () => void;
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
   * The bytes encrypted under one key before the next key is derived. Must exceed the link's
   * `windowBytes`. Default 1 TiB.
   */
  readonly bytesPerKey?: number;
}

export interface EncoderCapacity {
  /** The bytes of pages that one core encodes in a second, as measured on this host. */
  readonly bytesPerSecPerCore: number;
  readonly idleCores: number;
  readonly threadsMax: number;
}

/** All bulk transfers to and from one peer, over any number of attached streams. */
export interface BulkLink {
  readonly peer: string;
  /**
   * Chooses whether RDMA queue pairs carry the streams attached from now on. Both sides must pass
   * the same `policy`. A stream without a queue pair falls back to TCP and is counted, or is closed
   * under `require`. `why` is the reason for `off` when RDMA was requested. The last argument says
   * that both sides support zero-copy writes from region to region. Such writes also need an
   * unencrypted link and a transfer that allows them at both ends.
   */
  setRdma(policy: RdmaPolicy, why: string, isZeroCopy?: boolean): void;
  /** Limits the total bandwidth of all that this link sends, at once; 0 is unlimited. */
  setMaxBandwidth(bytesPerSec: number): void;
  /**
   * Sends the next `bytes` of each of these open transfers before those of any other, and without
   * waiting for the bandwidth limit. They count against it, so the others wait longer afterwards.
   */
  expedite(transferIds: readonly number[], bytes: number): void;
  /** Sets the encoding from the next chunk on. Chunks already built stay unchanged. The initial policy is `raw`. */
  setCodecPolicy(policy: CodecPolicy): void;
  codecPolicy(): CodecPolicy;
  /** What this host could encode now. */
  encoderCapacity(): EncoderCapacity;
  /**
   * Sends `bytes` of filler, which the peer discards, to measure the network. Pages wait until the
   * probe is closed. Null while a transfer of pages is open, and over RDMA. Absent if unsupported.
   */
  probe?(bytes: number): BandwidthProbe | null;
  /**
   * Lets transfers opened from now on skip pages that the receiver has cached: the receiver lists
   * those pages, and a sender whose policy is not `raw` sends only their hashes. Both hosts must
   * have announced a cache.
   */
  shareContent(): void;
  /**
   * Lets the first round of `transfer` refer to the blocks of this copied disk, until the native
   * handle `contents` is closed. Call it before the first batch. Absent if unsupported.
   */
  shareDisk?(transfer: TransferIdentity, contents: object): void;
  /** Absent if unsupported, or turned off on this host. */
  readonly storage?: SharedStorage;
  /** Absent if unsupported, or turned off on this host. */
  readonly pageSharing?: PageSharing;
  /**
   * Installs the keys of a new session and closes the old session's streams. Their chunks are
   * re-encrypted for the streams attached later. Returns false for a switch between encrypted and
   * unencrypted while transfers are open.
   */
  setKeys(keys: BulkKeys | null): boolean;
  /**
   * Applies the settings to all of the link's connections, from the next chunk on. Returns null, or
   * the errno name from the first socket that rejected a setting; the others are still changed.
   */
  tune(tuning: BulkLinkTuning): string | null;
  tuning(): BulkSettingsChangeProgress;
  pathFacts(): BulkPathStats;
  counters(): BulkLinkCounters;
  lanes(): BulkLinkLanes;
  sendPages(options: PageSendOptions, listener: (event: SendEvent) => void): PageSender;
  receivePages(options: PageReceiveOptions, listener: (event: ReceiveEvent) => void): PageReceiver;
  /** Stores a region's pages in this host's content cache. Without a cache, `open` is not called. */
  cache?(open: (done: Completion<Region | null>) => void): void;
  sendBytes(options: ByteSendOptions, listener: (event: ByteSendEvent) => void): ByteSender;
  receiveBytes(
    options: ByteReceiveOptions,
    listener: (event: ByteReceiveEvent) => void,
  ): ByteReceiver;
  /** Open a pipe's writer only after the peer has opened its reader. */
  writePipe(options: PipeOptions): PipeWriter;
  readPipe(options: PipeOptions, onBytes: PipeListener): PipeReader;
  /** Detaches the streams and fails every open transfer. Idempotent. */
  close(): void;
}

/**
 * How pages are encoded.
 * - `raw`: unencoded, except that zero pages are sent as an index. Uses the least CPU per byte.
 * - `fixed`: always this codec and level, without deltas. A `chain` is zstd across many chunks.
 * - `adaptive`: chosen per chunk, from the cost and gain of encoding and from the link's bandwidth.
 *   Pages that changed little are sent as deltas against the version that the peer acknowledged.
 */
export type CodecPolicy =
  | { readonly kind: 'raw' }
  | { readonly kind: 'fixed'; readonly codec: 'lz4' | 'zstd' | 'chain'; readonly level: number }
  | {
      readonly kind: 'adaptive';
      /** The lower of the network's rate and the bandwidth limit. Absent if neither is known. */
      readonly wireBytesPerSec?: number;
    };

/** See {@link BulkLink.probe}. */
export interface BandwidthProbe {
  progress(): ProbeProgress;
  close(): void;
}

export interface ProbeProgress {
  readonly deliveredBytes: number;
  /** The delivery rates that TCP measured so far, in bytes per second, oldest first. */
  readonly rates: readonly number[];
}

export interface BulkLinkTuning {
  readonly congestionControl: CongestionControl;
  /** Page bytes per chunk, 4 KiB to 16 MiB. */
  readonly chunkBytes: number;
  /** A stream ends when the peer's host leaves data unacknowledged for this long. */
  readonly unreadTimeoutMs: number;
}

/** The progress of the last {@link BulkLink.tune}. */
export interface BulkSettingsChangeProgress {
  readonly chunkBytes: number;
  readonly streams: number;
  /**
   * The number of streams on which a chunk sent with the new settings has been acknowledged.
   * `effectiveUs` is how long that took.
   */
  readonly effectiveStreams: number;
  readonly effectiveUs: number;
  /**
   * The longest gap between two received chunks since the link's settings last changed, including
   * the gap during which they changed.
   */
  readonly stallUs: number;
}

/** The kernel's figures for the path to the peer, from up to 8 of the oldest streams. Counters only grow. */
export interface BulkPathStats {
  /** The number of streams sampled. With 0 the other fields mean nothing. */
  readonly streams: number;
  /** The smallest smoothed round trip among the streams, including local queues. */
  readonly rttUs: number;
  /** The shortest round trip that any sampled stream saw. */
  readonly rttMinUs: number;
  readonly rttVarUs: number;
  readonly segmentsSent: number;
  readonly segmentsResent: number;
  /**
   * `busyUs` is how long TCP had data to send. `heldUs` is the part of that time in which the
   * peer's receive window or the send buffer limited sending.
   */
  readonly busyUs: number;
  readonly heldUs: number;
  /** The bytes that the peer has acknowledged, summed over all open streams. */
  readonly ackedBytes: number;
  /**
   * How often a stream could have sent but had nothing to send: {@link BulkLinkLanes.idlePulls}.
   */
  readonly idlePulls: number;
}

export interface BulkLinkCounters {
  readonly streams: number;
  /** The bytes on the socket, headers and acknowledgements included. */
  readonly wireBytesSent: number;
  readonly wireBytesReceived: number;
  readonly chunksSent: number;
  readonly chunksReinjected: number;
  readonly chunksWritten: number;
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
  readonly chunksReencrypted: number;
  readonly stagingBytes: number;
  readonly rdma: BulkRdmaCounters;
}

/**
 * How the sent data is divided among a link's streams (connections). The number of streams is tuned
 * by comparing two such samples.
 */
export interface BulkLinkLanes {
  /** How often a stream was ready to send, but no data was waiting or flow control forbade it. */
  readonly idlePulls: number;
  readonly lanes: readonly BulkLane[];
}

export interface BulkLane {
  /** The stream's {@link BulkStream.id}. */
  readonly stream: number;
  /** The bytes of this stream's chunks that the peer acknowledged. */
  readonly ackedBytes: number;
  /**
   * The TCP congestion control that the kernel reports, which may differ from the requested one.
   */
  readonly congestionControl: string;
}
