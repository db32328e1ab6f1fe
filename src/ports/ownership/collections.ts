/** The embedder's documents and leases in the replicated log, and the commands that write them. */

import type { Lease } from '../lease.ts';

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

/** The same holds for these. */
export const LEASE_LIMITS = {
  leases: 1024,
  /** On one node. A command has at most one change for each, and as many releases. */
  candidacies: 256,
  ttlMs: 3_600_000,
} as const;

/** Far more revisions than the survivors of a lost quorum can have missed. */
export const RECOVERY_REVISION_GAP: number = 2 ** 32;

export interface DocumentWrite {
  readonly key: string;
  /** Null deletes the document. */
  readonly text: string | null;
  /** Null for an unconditional write, and 0 if the document must not exist. */
  readonly ifRevision: number | null;
  /** Allowed only from data format 5 on. */
  readonly ifHeld?: Lease;
  /** This write and the one before it succeed or fail together. Only from data format 6 on. */
  readonly joinsPrevious?: true;
}

/** Orders a host's batches, also across restarts of its agent. */
export interface BatchId {
  readonly bootCount: number;
  readonly sequence: number;
}

/** Each write, or run of joined writes, succeeds or fails by itself. A batch without writes serves as a read barrier. */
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
    | 'leaseLost'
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

export interface DocumentVersion {
  readonly revision: number;
  readonly text: string;
  /** The position of a write that was not the last of its transaction. Only from data format 7 on. */
  readonly at?: number;
}

/** `current` is null if the document was deleted, and the position `at` for a snapshot's net change. */
export type DocumentChangeListener = (
  key: string,
  current: DocumentVersion | null,
  at: number | null,
) => void;

export interface LeaseRecord {
  /** Null once the log has revoked the lease, as when its holder restarts or is removed. */
  readonly host: string | null;
  /** The revision that began the term. */
  readonly token: number;
  readonly revision: number;
  /** Of the holder's latest command that changed the lease. */
  readonly sequence: number;
  readonly ttlMs: number;
}

export type LeaseChange = { readonly name: string } & (
  | /** Succeeds if there is no such lease, if it has this revision, or if the host has it already. */
  { readonly type: 'acquire'; readonly ttlMs: number; readonly ifRevision: number }
  | { readonly type: 'renew'; readonly token: number }
  | { readonly type: 'release' }
);

/** Each change succeeds or fails by itself. A host counts these commands apart from its batches. */
export interface LeaseCommand extends BatchId {
  readonly type: 'leases';
  readonly host: string;
  readonly changes: readonly LeaseChange[];
}
