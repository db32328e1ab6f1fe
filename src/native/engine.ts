/**
 * The addon's low-level interface to the bulk engine, in integer handles, plain objects and errno
 * names. See `native/binding/engine/engine_wrap.h`.
 */

import type { PageSet, Region } from '../ports/memory.ts';
import type { RdmaPolicy } from '../ports/rdma.ts';
import type {
  BulkLinkCounters,
  BulkLinkLanes,
  BulkPathStats,
  BulkSettingsChangeProgress,
  PageReceiveCounters,
  PageSendCounters,
  ProbeProgress,
  TcpInfo,
} from '../ports/transport.ts';
import { untypedAddon } from './addon.ts';
import type { NativeContentCache } from './cache.ts';
import type { DigestTableHandle } from './digests.ts';

/** A handle above 0, or an errno name on failure. */
type HandleOrErrno = number | string;

export interface EngineEvent {
  readonly type:
    | 'accepted'
    | 'refused'
    | 'challenge'
    | 'join'
    | 'closed'
    | 'batchAcked'
    | 'sendFailed'
    | 'receiveFailed'
    | 'localConnected'
    | 'localClosed'
    | 'drained'
    | 'pipeReady'
    | 'return';
  /** The stream's or the transfer's id; for `refused`, the number of connections. */
  readonly id: number;
  readonly code: string;
  readonly message: string;
  readonly errno: string | null;
  readonly bytes: Uint8Array;
  readonly challenge: Uint8Array;
}

export interface NativeEngine {
  listen(host: string, port: number): HandleOrErrno;
  dial(
    host: string,
    port: number,
    localAddress: string,
    congestionControl: string,
    connectTimeoutMs: number,
  ): HandleOrErrno;
  sendJoin(stream: number, message: Uint8Array): void;
  attach(stream: number, link: number): void;
  streamInfo(stream: number): TcpInfo | null;
  setCongestion(stream: number, name: string): void;
  closeStream(stream: number): void;
  openLink(windowBytes: number, chunkBytes: number): number;
  /**
   * With `cipherKeyBytes` 0, frames are unencrypted and carry a CRC. Returns false if open
   * transfers prevent the change.
   */
  setKeys(
    link: number,
    cipherKeyBytes: number,
    sendSecret: Uint8Array,
    receiveSecret: Uint8Array,
    bytesPerKey: number,
  ): boolean;
  setRdma(link: number, policy: RdmaPolicy, why: string, isZeroCopy: boolean): void;
  setMaxBandwidth(link: number, bytesPerSec: number): void;
  expedite(link: number, transferId: number, bytes: number): void;
  setCodecPolicy(
    link: number,
    kind: string,
    codec: string,
    level: number,
    wireBytesPerSec: number,
    lz4BytesPerSec: number,
  ): void;
  /** Returns a transfer, or null if the link cannot be probed now. */
  openProbe(link: number, bytes: number): number | null;
  probeProgress(transfer: number): ProbeProgress | null;
  /**
   * In transfers opened from now on, pages that the receiver's cache holds may be sent as hashes.
   */
  shareContent(link: number, cache: NativeContentCache): void;
  shareDisk(link: number, transferId: number, epoch: number, contents: object): void;
  shareStorage(link: number, transferId: number, epoch: number, disks: object): void;
  /** See `PageSharing`. */
  sharePages(link: number, transferId: number, key: Uint8Array): void;
  lendPages(link: number, transferId: number, key: Uint8Array, memory: Region): void;
  /**
   * Applies the settings to all of the link's sockets. Returns null, or the errno name from the
   * first socket that rejected a setting.
   */
  tuneLink(
    link: number,
    congestionControl: string,
    chunkBytes: number,
    unreadTimeoutMs: number,
  ): string | null;
  linkTuning(link: number): BulkSettingsChangeProgress | null;
  pathFacts(link: number, streamsMax: number): BulkPathStats | null;
  linkCounters(link: number): BulkLinkCounters | null;
  linkLanes(link: number): BulkLinkLanes | null;
  closeLink(link: number): void;
  sendPages(
    link: number,
    transferId: number,
    epoch: number,
    region: Region,
    profile: string,
    isZeroCopy: boolean,
    digestKey: Uint8Array | null,
    hashedPagesMax: number | undefined,
  ): HandleOrErrno;
  receivePages(
    link: number,
    transferId: number,
    epoch: number,
    region: Region,
    isZeroCopy: boolean,
    digestKey: Uint8Array | null,
    isEmpty: boolean,
    numaNodes: readonly number[],
  ): HandleOrErrno;
  /**
   * Ends the peer's RDMA access to the transfer's memory. Returns false if a device refused to
   * deregister that memory.
   */
  revokePages(transfer: number): boolean;
  sendBatch(transfer: number, pages: PageSet): HandleOrErrno;
  forgetSent(transfer: number, firstPage: number, pageCount: number): void;
  /**
   * Whether the chunk with this sequence number has been written to the destination's memory. Null
   * once the transfer is closed.
   */
  isWritten(transfer: number, sequence: number): boolean | null;
  sendCounters(
    transfer: number,
  ): (PageSendCounters & { readonly localBytes: number; readonly compressedBytes: number }) | null;
  receiveCounters(
    transfer: number,
  ): (PageReceiveCounters & { readonly localBytes: number; readonly wireBytes: number }) | null;
  digestTable(transfer: number, isFinal: boolean): DigestTableHandle | null;
  /** Adds the pages that arrived since the last call to `into`. False if the transfer is closed. */
  takeWrittenChunks(transfer: number, into: PageSet): boolean;
  /**
   * Sends a local program's byte stream to the peer. `listenPath` is a Unix socket to listen on, or
   * the descriptor of an open connection. A descriptor is duplicated, and only read from.
   */
  sendBytes(
    link: number,
    transferId: number,
    epoch: number,
    listenPath: string | number,
    windowBytes: number,
    mayCompress: boolean,
  ): HandleOrErrno;
  receiveBytes(
    link: number,
    transferId: number,
    epoch: number,
    connectPath: string | number,
    windowBytes: number,
  ): HandleOrErrno;
  writeReturn(transfer: number, bytes: Uint8Array): void;
  openPipe(
    link: number,
    transferId: number,
    epoch: number,
    windowBytes: number,
    isWriter: boolean,
  ): HandleOrErrno;
  /** Both return the number of bytes copied. After 0, a `pipeReady` event says when to try again. */
  writePipe(transfer: number, pieces: readonly Uint8Array[]): number;
  readPipe(transfer: number, into: Uint8Array): number;
  closeTransfer(transfer: number): void;
  lockHeldMs(): number;
  close(): void;
}

export interface EncryptedFrame {
  readonly nonce: Uint8Array;
  readonly body: Uint8Array;
  readonly tag: Uint8Array;
}

/**
 * Encrypts and authenticates the frames of one direction of a link. See `native/crypto/encryptor.h`.
 */
export interface FrameEncryptor {
  encryptChunk(header: Uint8Array, body: Uint8Array): EncryptedFrame;
  encryptSmall(header: Uint8Array, body: Uint8Array): EncryptedFrame;
  decrypt(
    header: Uint8Array,
    nonce: Uint8Array,
    body: Uint8Array,
    tag: Uint8Array,
  ): Uint8Array | null;
  isStale(nonce: Uint8Array): boolean;
}

/** Verifies and decrypts the frames of one direction of a link. See `native/crypto/decryptor.h`. */
export interface FrameOpener {
  /** Returns null if the authentication tag is invalid. */
  open(header: Uint8Array, nonce: Uint8Array, body: Uint8Array, tag: Uint8Array): Uint8Array | null;
  /** Records the nonce. Returns false if it was seen before. */
  mark(nonce: Uint8Array): boolean;
}

export interface EngineAddon {
  readonly Engine: new (
    onEvents: (events: readonly EngineEvent[]) => void,
    ioThreads: number,
    encodeThreads: number,
  ) => NativeEngine;
  readonly FrameEncryptor: new (
    secret: Uint8Array,
    cipherKeyBytes: number,
    bytesPerKey?: number,
    framesPerLaneAndKey?: number,
  ) => FrameEncryptor;
  readonly FrameOpener: new (secret: Uint8Array, cipherKeyBytes: number) => FrameOpener;
}

const addon = untypedAddon as EngineAddon;

export const NativeEngine = addon.Engine;
export const FrameEncryptor = addon.FrameEncryptor;
export const FrameOpener = addon.FrameOpener;
