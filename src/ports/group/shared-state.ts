/** Shared state: named byte arrays that one host writes and sends to other hosts of its cluster. */
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { CallOptions } from '../../util/pending-calls.ts';
import type { BulkLink } from '../transport.ts';

export const SHARED_STATE_LIMITS = {
  /** The size of a chunk before compression. */
  chunkBytes: 1_048_576,
  chunks: 128,
  /** The number of states that a host stores, from all origins together. */
  states: 16,
  /** The most hosts that one call of `publish` may send to. */
  receivers: 16,
} as const;

/**
 * Identifies a shared state by the only host that writes it (`origin`) and by its name. Both have
 * the form of a node id.
 */
export interface StateName {
  readonly origin: string;
  readonly name: string;
}

/** The name and size of a stored state. */
export interface StateSummary extends StateName {
  readonly sizeBytes: number;
  /** The size on the wire and on disk. Less than `sizeBytes` when chunks are compressed. */
  readonly storedBytes: number;
}

/** How much of a published state one host has. */
export interface StateProgress {
  readonly host: string;
  /** How many of `totalBytes` the host has stored and verified. Identical chunks count once. */
  readonly heldBytes: number;
  readonly totalBytes: number;
  /**
   * The part of `heldBytes` that was transferred to the host since its agent accepted this version.
   * The rest was already on its disk.
   */
  readonly fetchedBytes: number;
}

/**
 * The options of {@link SharedState.publish}. An abort or a timeout stops the sending. Each host,
 * this one included, then has either the old version or the whole new one.
 */
export interface PublishOptions extends CallOptions {
  /**
   * 1 to 16 hosts, each of which forwards the data to the next. List the hosts of a site together,
   * so that a slow link is crossed only once.
   */
  readonly to: readonly string[];
  /** Called about once a second for each host. */
  readonly onProgress?: (progress: StateProgress) => void;
}

/** The result of {@link SharedState.publish}. */
export interface StateReceipt extends StateSummary {
  readonly hosts: readonly StateProgress[];
}

/** Copies named byte arrays to other hosts, and needs no quorum. It is `node.state`. */
export interface SharedState {
  /**
   * Stores up to 128 MiB under `name`, and resolves when every host of `to` holds them durably. Do not change `bytes`
   * until then. A host that fails does not hold up the others; the call then rejects with that host's error:
   * `ERR_DWCP_TIMEOUT` after 30 s without progress, `ERR_DWCP_LIMIT`, `ERR_DWCP_STORAGE` or `ERR_DWCP_CORRUPT`.
   * Publishing again sends only the chunks that are missing.
   */
  publish(name: string, bytes: Uint8Array, options: PublishOptions): Promise<StateReceipt>;
  /**
   * Reads the last complete version on this host, or null. Rejects with `ERR_DWCP_CORRUPT` if it
   * was corrupted on disk.
   */
  read(state: StateName): Promise<Uint8Array | null>;
  /** The states of which this host has a complete version. */
  list(): Promise<readonly StateSummary[]>;
  /** Removes the state from this host only. Idempotent. */
  remove(state: StateName): Promise<void>;
}

export interface StateChunk {
  /** SHA-256 of the stored bytes, in hex. */
  readonly hash: string;
  readonly sizeBytes: number;
  /** The size on the wire and on disk. Less than `sizeBytes` if the chunk is compressed. */
  readonly storedBytes: number;
}

export interface StateManifest extends StateName {
  readonly chunks: readonly StateChunk[];
}

/** The transfer of one chunk between two hosts. The receiver chooses the id. */
export interface ChunkTransfer {
  readonly state: StateName;
  readonly chunk: StateChunk;
  readonly peer: string;
  readonly transferId: number;
}

/**
 * The progress of receiving one chunk. `ready`: the peer may start sending. `verified`: the chunk
 * matched its hash and is stored durably.
 */
export type ChunkReceiveEvent =
  | { readonly type: 'ready' | 'verified' }
  | { readonly type: 'failed'; readonly error: DwcpError };

export interface ChunkReceiver {
  /** Closes the transfer and then checks the hash, so that the peer cannot change the hashed bytes. */
  verify(): void;
  close(): void;
}

/**
 * The I/O interface that the state sync protocol uses to store chunks and transfer them to or from
 * a peer.
 */
export interface StateChunkStore {
  /**
   * Prepares to store a new version next to the last complete one. Completes with the hashes of the
   * chunks that are already stored intact.
   */
  begin(manifest: StateManifest, done: Completion<readonly string[]>): void;
  receiveChunk(
    link: BulkLink,
    transfer: ChunkTransfer,
    listener: (event: ChunkReceiveEvent) => void,
  ): ChunkReceiver;
  /** Sends a stored chunk to the peer. Completes when the peer has acknowledged it. */
  serve(link: BulkLink, transfer: ChunkTransfer, done: Completion<void>): { close(): void };
  /** Atomically makes this version, whose chunks are all stored, the state's current version. */
  commit(manifest: StateManifest, done: Completion<void>): void;
}

/** A version whose chunks can be served, while this host still makes them durable. */
export interface WrittenState {
  readonly manifest: StateManifest;
  /** Resolves once it is durable, and this host's current version. */
  readonly committed: Promise<void>;
}

/** A shelf, together with the operations on whole states that the public API needs. */
export interface StateStore extends StateChunkStore {
  write(state: StateName, bytes: Uint8Array): Promise<WrittenState>;
  read(state: StateName): Promise<Uint8Array | null>;
  list(): Promise<readonly StateManifest[]>;
  remove(state: StateName): Promise<void>;
  clear(): Promise<void>;
  /** Resolves when all pending writes have finished. Close the transfers first. */
  settled(): Promise<void>;
}
