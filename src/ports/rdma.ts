/** Whether RDMA queue pairs should carry the streams of a link. */
export type RdmaPolicy = 'off' | 'prefer' | 'require';

/**
 * Totals over a link's queue pairs, closed pairs included. The stream counts are current values.
 */
export interface BulkRdmaCounters {
  /** The number of the link's data streams that run over RDMA right now. */
  readonly streams: number;
  /**
   * `workRequests` counts one-sided RDMA writes and flow-control credits, `doorbells` the calls
   * that post them to the NIC, and `completions` the NIC's completion entries.
   */
  readonly workRequests: number;
  readonly doorbells: number;
  readonly completions: number;
  /** Notifications received from the peer, of written data or of new flow-control credit. */
  readonly arrivals: number;
  readonly writtenBytes: number;
  /**
   * Bytes that were copied to a send buffer before the RDMA write: acknowledgements, and chunks
   * whose memory cannot be pinned.
   */
  readonly copiedBytes: number;
  /** Streams that fell back to TCP. `fallback` is the last reason, or empty. */
  readonly fallbacks: number;
  readonly fallback: string;
  /** Streams that can currently do zero-copy writes from one host's region into the other's. */
  readonly directStreams: number;
  /** Zero-copy writes and their bytes. `workRequests` does not include them. */
  readonly directRequests: number;
  readonly directBytes: number;
  /** Chunks sent zero-copy, bytes received zero-copy, and pages resent after a failed check. */
  readonly directChunks: number;
  readonly directLandedBytes: number;
  readonly directRefusedPages: number;
  /** Bytes that the processor copied between regions and send or receive buffers. */
  readonly regionCopiedBytes: number;
  /**
   * `pathsHeld` counts queue pairs that broke while zero-copy writes were in flight. `pathsGone`
   * counts those that the peer has since confirmed as destroyed, so that no late write can arrive.
   */
  readonly pathsHeld: number;
  readonly pathsGone: number;
  /** The last reason why pages went through the ring buffers instead of zero-copy, or empty. */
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
