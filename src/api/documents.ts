/** The embedder's own values in the replicated log. */
import type { Observable } from 'rxjs';
import type { GuardOptions } from '../ports/lease.ts';
import type { CallOptions } from '../util/pending-calls.ts';

/** The options of a collection. */
export interface DocumentsOptions<T> {
  /**
   * Checks a JSON value before it is written and after it is read. Returns it, or throws to refuse
   * it. Reading a stored value that it refuses is `ERR_DWCP_PROTOCOL`.
   */
  readonly parse: (value: unknown) => T;
}

/**
 * A named collection of JSON documents, the same on every host. All calls are linearizable, and
 * wait for a quorum for 10 s unless `timeoutMs` is given. A write that times out, is aborted or is
 * cut short by `stop` may still take effect, at most once.
 */
export interface Documents<T> {
  /** Resolves with null if there is no such document. */
  get(name: string, options?: CallOptions): Promise<StoredDocument<T> | null>;
  /** All documents, sorted by name. */
  list(options?: ListOptions): Promise<readonly StoredDocument<T>[]>;
  /** Resolves with the revision of this write. */
  put(name: string, value: T, options?: WriteOptions): Promise<number>;
  /** Succeeds if there is no such document, unless `ifRevision` expects one. */
  delete(name: string, options?: WriteOptions): Promise<void>;
  /** Prepares a write for `node.commit`, and changes nothing yet. Null deletes the document. */
  write(name: string, value: T | null, options?: Pick<WriteOptions, 'ifRevision'>): Write;
  /**
   * Emits the current documents, or the changes since `after`, and then every later change in order.
   * It never skips one: it fails with `ERR_DWCP_COMPACTED` instead. Completes when the node stops.
   */
  watch(options?: WatchOptions): Observable<WatchedChange<T>>;
  /**
   * The changes that this host applies after the subscription, in the order of the log. A host that
   * catches up by snapshot reports only each document's latest state. Completes when the node stops.
   */
  readonly changes$: Observable<DocumentChange<T>>;
}

/** A document as it was read. */
export interface StoredDocument<T> {
  readonly name: string;
  readonly value: T;
  /** Grows with every write, and is not used again after a deletion. */
  readonly revision: number;
}

/** A write or a deletion. */
export type DocumentChange<T> =
  | StoredDocument<T>
  /** The document was deleted. */
  | { readonly name: string; readonly value: null; readonly revision: 0 };

/** A change, and its position `at`, which is the same on every host. */
export type WatchedChange<T> = DocumentChange<T> & { readonly at: number };

/** A write that `node.commit` can apply. Only `Documents.write` makes one. */
export interface Write {
  readonly collection: string;
  readonly name: string;
}

/** The options of `list`. */
export interface ListOptions extends CallOptions {
  /** Only the documents whose names begin with this. */
  readonly prefix?: string | undefined;
}

/** The options of `watch`. */
export interface WatchOptions extends Pick<ListOptions, 'prefix'> {
  /** The `at` of the last change that you have seen, or a revision. */
  readonly after?: number | undefined;
}

/** The options of `put` and `delete`. */
export interface WriteOptions extends GuardOptions {
  /**
   * Makes the write a compare-and-set: it rejects with `ERR_DWCP_CONFLICT` unless the document has
   * this revision. 0 means that the document does not exist.
   */
  readonly ifRevision?: number | undefined;
}
