/** One collection of `node.documents`. It validates the calls, and turns their results into values. */
import { EMPTY, map, mergeMap, type Observable, of } from 'rxjs';
import type {
  CallOptions,
  DocumentChange,
  Documents,
  DocumentsOptions,
  ListOptions,
  StoredDocument,
  WatchedChange,
  WatchOptions,
  WriteOptions,
} from '../../../api.ts';
import type { DocumentVersion } from '../../../ports/ownership/collections.ts';
import { outcomeOf } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { guardObservable } from '../guarded.ts';
import {
  validateCollectionArguments,
  validateCondition,
  validateDocumentName,
  validateListOptions,
  validateReadOptions,
  validateWatchOptions,
  validateWriteOptions,
} from './arguments.ts';
import { type DocumentCalls, PreparedWrite } from './calls.ts';
import type { AppliedChange, DocumentChanges } from './changes.ts';
import { decodeValue, encodeValue } from './values.ts';
import { watchKeys } from './watch.ts';

export interface CollectionDependencies
  extends Pick<EmbedderDependencies, 'onException'>,
    Pick<ProtocolDependencies, 'applied'> {
  readonly calls: DocumentCalls;
  readonly changes: DocumentChanges;
}

export class Collection<T> implements Documents<T> {
  readonly changes$: Observable<DocumentChange<T>>;
  readonly #dependencies: CollectionDependencies;
  readonly #name: string;
  readonly #keyPrefix: string;
  readonly #parse: (value: unknown) => T;

  constructor(dependencies: CollectionDependencies, name: string, options: DocumentsOptions<T>) {
    validateCollectionArguments(name, options);
    this.#dependencies = dependencies;
    this.#name = name;
    this.#keyPrefix = `${name}/`;
    this.#parse = options.parse.bind(options);
    const decodedChanges$ = dependencies.changes.changes$.pipe(
      mergeMap((change) => this.#decodeOrReport(change)),
    );
    this.changes$ = guardObservable(
      decodedChanges$,
      `changes$ of "${name}"`,
      dependencies.onException,
    );
  }

  async get(name: string, options?: CallOptions): Promise<StoredDocument<T> | null> {
    const { calls, applied } = this.#dependencies;
    const key = this.#keyPrefix + validateDocumentName(name);
    await calls.catchUp(`read ${this.#describeDocument(name)}`, validateReadOptions(options));
    const found = applied.machine.collections.byKey.get(key);
    return found === undefined ? null : this.#decode(key, found);
  }

  async list(rawOptions?: ListOptions): Promise<readonly StoredDocument<T>[]> {
    const { calls, applied } = this.#dependencies;
    const { prefix, ...options } = validateListOptions(rawOptions);
    await calls.catchUp(`list the documents of "${this.#name}"`, options);
    return [...applied.machine.collections.byKey]
      .filter(([key]) => key.startsWith(this.#keyPrefix + prefix))
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, found]) => this.#decode(key, found));
  }

  async put(name: string, value: T, rawOptions?: WriteOptions): Promise<number> {
    const { ifRevision, ...options } = validateWriteOptions(rawOptions);
    return this.#dependencies.calls.commit([this.#prepare(name, { value }, ifRevision)], options);
  }

  async delete(name: string, rawOptions?: WriteOptions): Promise<void> {
    const { ifRevision, ...options } = validateWriteOptions(rawOptions);
    await this.#dependencies.calls.commit([this.#prepare(name, null, ifRevision)], options);
  }

  write(name: string, value: T | null, options?: Pick<WriteOptions, 'ifRevision'>): PreparedWrite {
    return this.#prepare(name, value === null ? null : { value }, validateCondition(options));
  }

  watch(options?: WatchOptions): Observable<WatchedChange<T>> {
    const { calls, changes, applied, onException } = this.#dependencies;
    const { after, prefix } = validateWatchOptions(options);
    const what = `watch "${this.#name}"`;
    const dependencies = {
      changes,
      collections: () => applied.machine.collections,
      catchUp: (signal: AbortSignal) => calls.catchUp(what, { signal }),
    };
    const watched$ = watchKeys(dependencies, this.#keyPrefix + prefix, after).pipe(
      map((change) => ({ ...this.#decodeChange(change), at: change.at })),
    );
    return guardObservable(watched$, `a watch of "${this.#name}"`, onException);
  }

  /** Null deletes the document. */
  #prepare(name: string, next: { value: T } | null, ifRevision: number | null): PreparedWrite {
    const document = this.#describeDocument(validateDocumentName(name));
    const what = `${next === null ? 'delete' : 'write'} ${document}`;
    const text = next && encodeValue(what, next.value, this.#parse);
    return new PreparedWrite(this.#name, name, what, {
      key: this.#keyPrefix + name,
      text,
      ifRevision,
    });
  }

  #decodeOrReport(change: AppliedChange): Observable<DocumentChange<T>> {
    if (!change.key.startsWith(this.#keyPrefix)) return EMPTY;
    const decoded = outcomeOf(() => this.#decodeChange(change));
    if (decoded.ok) return of(decoded.value);
    this.#dependencies.onException(decoded.error);
    return EMPTY;
  }

  #decodeChange({ key, current }: AppliedChange): DocumentChange<T> {
    if (current !== null) return this.#decode(key, current);
    return { name: key.slice(this.#keyPrefix.length), value: null, revision: 0 };
  }

  #decode(key: string, { text, revision }: DocumentVersion): StoredDocument<T> {
    const name = key.slice(this.#keyPrefix.length);
    const what = `revision ${revision} of ${this.#describeDocument(name)}`;
    return { name, value: decodeValue(what, text, this.#parse), revision };
  }

  #describeDocument(name: string): string {
    return `the document ${JSON.stringify(name)} of "${this.#name}"`;
  }
}
