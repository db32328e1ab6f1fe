/** The embedder's documents in the replicated log, and the command that writes them. */

/** These limits decide the result of commands, so they must be the same on every replica. */
export const COLLECTION_LIMITS = {
  /** In all collections together. */
  documents: 8192,
  /** Keys and texts in UTF-8, in all collections together. Every snapshot contains them. */
  totalBytes: 4_194_304,
  textBytes: 65_536,
  /** A collection's name, a slash and a document's name. */
  keyBytes: 319,
  writesPerBatch: 64,
} as const;

export interface DocumentWrite {
  readonly key: string;
  /** Null deletes the document. */
  readonly text: string | null;
  /** Null for an unconditional write, and 0 if the document must not exist. */
  readonly ifRevision: number | null;
}

/** Orders a host's batches, also across restarts of its agent. */
export interface BatchId {
  readonly bootCount: number;
  readonly sequence: number;
}

/** Each write succeeds or fails by itself. A batch without writes serves as a read barrier. */
export interface BatchCommand extends BatchId {
  readonly type: 'batch';
  readonly host: string;
  readonly writes: readonly DocumentWrite[];
}

export interface WriteResult {
  readonly verdict:
    | 'written'
    | 'conflict'
    | 'full'
    /** Under PBFT: too few voters have submitted this text so far. */
    | 'notVouched'
    /** Under PBFT: the host is not a voter. */
    | 'otherSeat';
  /** The document's revision afterwards; 0 if it does not exist. */
  readonly revision: number;
}

/** The results of a host's latest batch. */
export interface BatchReceipt extends BatchId {
  readonly results: readonly WriteResult[];
}

export interface Revision {
  readonly revision: number;
  readonly text: string;
}

/** `now` is null if the document was deleted. */
export type ChangeListener = (key: string, now: Revision | null) => void;
