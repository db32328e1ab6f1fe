/**
 * Bindings to the data plane's pure C++ classes, for the simulator and tests. The engine uses the
 * same classes, and their headers state the contracts. A call that breaks a contract throws a
 * `TypeError`.
 */
import { untypedAddon } from './addon.ts';

export interface LinkAck {
  readonly cumulative: number;
  readonly creditBytes: number;
  /**
   * The sequence numbers above `cumulative` that were received and written (selective
   * acknowledgement).
   */
  readonly written: readonly number[];
}

/**
 * A link's sending side: numbers chunks, and tracks them until the peer acknowledges them. See
 * `native/core/link_core.h`.
 */
export interface LinkSendCore {
  mayStage(bytes: number): boolean;
  reserve(bytes: number, stream: number): number;
  bind(seq: number): void;
  built(seq: number, bytes: number): void;
  limitOutstanding(bytes: number): void;
  /** The sequence number of a chunk to retransmit because its stream broke, or 0. */
  pullReinjection(stream: number): number;
  streamDown(stream: number): number;
  settled(stream: number): number;
  holdsBack(stream: number): boolean;
  /**
   * Returns the newly acknowledged sequence numbers, or null if the peer acknowledges a chunk that
   * was never sent.
   */
  acked(cumulative: number, creditBytes: number, written: readonly number[]): number[] | null;
  cumulative(): number;
  lastSeq(): number;
}

/**
 * A link's receiving side: detects duplicate chunks and builds acknowledgements. See
 * `native/core/link_core.h`.
 */
export interface LinkReceiveCore {
  offered(seq: number, bytes: number): 'new' | 'duplicate' | 'impossible';
  mayAdmit(page: number, seq: number): boolean;
  admitPage(page: number, seq: number): boolean;
  admitBlock(firstPage: number, seq: number): boolean;
  markWritten(seq: number): void;
  holds(seq: number): boolean;
  ack(): LinkAck;
}

/** Splits batches of pages to send into chunks. See `native/core/page_batches.h`. */
export interface PageBatches {
  add(pages: readonly number[], lastSeq: number): void;
  hasWork(): boolean;
  /** Returns the pages for the next chunk. The caller must call `built` before the next `take`. */
  take(pagesMax: number): number[];
  /** Whether the pages that `take` just returned are being resent at the peer's request. */
  isResend(): boolean;
  built(named: number, lastSeq: number): void;
  released(pages: number, named: number): void;
  takeWrittenChunks(cumulative: number): number;
  pendingPages(): number;
  mayName(): boolean;
  told(refusals: number): void;
  /**
   * Records pages that the peer asks to have sent again, and returns those not recorded before.
   * Returns null if a page is out of range, or if the peer asks for more pages than were sent in a
   * form that can fail (deltas, references and zero-copy writes).
   */
  refused(first: number, pages: readonly number[]): number[] | null;
  refusalsReceived(): number;
  mayWriteZeroCopy(): boolean;
  beginZeroCopy(): void;
  endZeroCopy(): void;
}

/**
 * The receiver's list of pages that it asks to have sent again. See `native/core/refusal_log.h`.
 */
export interface RefusalLog {
  add(page: number): void;
  total(): number;
  hasUnconfirmed(): boolean;
  tell(): { readonly first: number; readonly pages: readonly number[] } | null;
  confirm(refusals: number): boolean;
  tick(): void;
}

/**
 * Tracks RDMA connections that broke with writes in flight, until the peer confirms that those
 * writes can no longer reach its memory. See `native/core/held_paths.h`.
 */
export interface HeldPaths {
  /** Starts tracking a broken RDMA connection, identified by its stream's number. */
  hold(stream: number): void;
  nextAsk(nowUs: number): number | null;
  gone(stream: number): number | null;
}

/** Remembers recent nonces, to detect replayed frames. See `native/core/replay_window.h`. */
export interface SeenNonces {
  mark(generation: number, lane: number, counter: number): boolean;
}

/** The token bucket that enforces a link's bandwidth limit. See `native/core/pacing.h`. */
export interface PacingBucket {
  setRate(bytesPerSec: number, nowUs: number): void;
  waitUs(nowUs: number): number;
  take(bytes: number): void;
}

type NativeClass<Given extends unknown[], T> = { new (...args: Given): T; readonly prototype: T };

export interface DataPlaneCoreAddon {
  readonly LinkSendCore: NativeClass<[windowBytes: number], LinkSendCore>;
  readonly LinkReceiveCore: NativeClass<[windowBytes: number, pageCount: number], LinkReceiveCore>;
  readonly PageBatches: NativeClass<[pageCount: number], PageBatches>;
  readonly RefusalLog: NativeClass<[], RefusalLog>;
  readonly HeldPaths: NativeClass<[], HeldPaths>;
  readonly SeenNonces: NativeClass<[lanes: number], SeenNonces>;
  readonly PacingBucket: NativeClass<[], PacingBucket>;
  /** This and the next two functions are in `native/core/reuse.h`. */
  readonly mayBase: (seq: number, ackedSeq: number) => boolean;
  readonly isReplay: (isFreshNonce: boolean, isChunkAlreadyReceived: boolean) => boolean;
  readonly isStaleCiphertext: (
    keyRotationsSince: number,
    noncesUsedSince: number,
    window: number,
  ) => boolean;
}

const addon = untypedAddon as DataPlaneCoreAddon;

export const LinkSendCore = addon.LinkSendCore;
export const LinkReceiveCore = addon.LinkReceiveCore;
export const PageBatches = addon.PageBatches;
export const RefusalLog = addon.RefusalLog;
export const HeldPaths = addon.HeldPaths;
export const SeenNonces = addon.SeenNonces;
export const PacingBucket = addon.PacingBucket;
export const mayBase = addon.mayBase;
export const isReplay = addon.isReplay;
export const isStaleCiphertext = addon.isStaleCiphertext;
