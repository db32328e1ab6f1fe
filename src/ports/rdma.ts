/** Whether RDMA queue pairs should carry the streams of a link. */
export type RdmaWish = 'off' | 'prefer' | 'require';

/**
 * Totals over a link's queue pairs, closed pairs included. The stream counts are current values.
 */
export interface BulkRdmaCounters {
  /** Streams that queue pairs carry right now. */
  readonly streams: number;
  /**
   * One-sided writes and credits. `doorbells` counts their posts, `completions` the card's reports.
   */
  readonly workRequests: number;
  readonly doorbells: number;
  readonly completions: number;
  /** Doorbells and credits of the peer. */
  readonly arrivals: number;
  readonly writtenBytes: number;
  /** Written bytes that were copied first: acknowledgements, and chunks that cannot be pinned. */
  readonly copiedBytes: number;
  /** Streams that fell back to their connection. `fallback` is the last reason, or empty. */
  readonly fallbacks: number;
  readonly fallback: string;
  /** Streams that can now write directly from one host's region into the other's. */
  readonly directStreams: number;
  /** Direct writes and their bytes. `workRequests` does not include them. */
  readonly directRequests: number;
  readonly directBytes: number;
  /** Chunks sent directly, bytes that landed directly, and pages resent after a failed check. */
  readonly directChunks: number;
  readonly directLandedBytes: number;
  readonly directRefusedPages: number;
  /** Bytes that the processor copied between regions and send or receive buffers. */
  readonly regionCopiedBytes: number;
  /**
   * Queue pairs that broke with pages in flight, and pairs that the peer confirmed as destroyed.
   */
  readonly pathsHeld: number;
  readonly pathsGone: number;
  /** The last reason why pages went through the rings instead, or empty. */
  readonly directFallback: string;
}

export const NO_RDMA_COUNTERS: BulkRdmaCounters = {
  streams: 0,
  workRequests: 0,
  doorbells: 0,
  completions: 0,
  arrivals: 0,
  writtenBytes: 0,
  copiedBytes: 0,
  fallbacks: 0,
  fallback: '',
  directStreams: 0,
  directRequests: 0,
  directBytes: 0,
  directChunks: 0,
  directLandedBytes: 0,
  directRefusedPages: 0,
  regionCopiedBytes: 0,
  pathsHeld: 0,
  pathsGone: 0,
  directFallback: '',
};
