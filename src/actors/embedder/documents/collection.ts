/** One collection of `node.documents`. It validates the calls, and turns their results into values. */
import { EMPTY, mergeMap, type Observable, of } from 'rxjs';
import type {
  CallOptions,
  DocumentChange,
  Documents,
  DocumentsOptions,
  Lease,
  StoredDocument,
  WriteOptions,
} from '../../../api.ts';
import type {
  DocumentVersion,
  DocumentWrite,
  LeaseId,
  WriteResult,
} from '../../../ports/ownership/collections.ts';
import { DwcpError, outcomeOf } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { isLeaseKnownLost } from '../elections/term.ts';
import { guardObservable } from '../guarded.ts';
import {
  validateCollectionArguments,
  validateDocumentName,
  validateReadOptions,
  validateWriteOptions,
} from './arguments.ts';
import type { KeyChange } from './changes.ts';
import { leaseLostError, queueFullError, timeoutError, writeErrorOf } from './errors.ts';
import type { DocumentCall, DocumentProposer } from './proposer.ts';
import { decodeValue, encodeValue } from './values.ts';

export interface CollectionDependencies
  extends Pick<EmbedderDependencies, 'calls' | 'onException'>,
    Pick<ProtocolDependencies, 'applied'> {
  readonly proposer: DocumentProposer;
  readonly changes$: Observable<KeyChange>;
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
    const decodedChanges$ = dependencies.changes$.pipe(
      mergeMap((change) => this.#decodeChange(change)),
    );
    this.changes$ = guardObservable(
      decodedChanges$,
      `changes$ of "${name}"`,
      dependencies.onException,
    );
  }

  async get(name: string, options?: CallOptions): Promise<StoredDocument<T> | null> {
    const key = this.#keyPrefix + validateDocumentName(name);
    await this.#submitCall(
      `read ${this.#describeDocument(name)}`,
      null,
      validateReadOptions(options),
    );
    const found = this.#dependencies.applied.machine.collections.byKey.get(key);
    return found === undefined ? null : this.#decode(key, found);
  }

  async list(options?: CallOptions): Promise<readonly StoredDocument<T>[]> {
    await this.#submitCall(
      `list the documents of "${this.#name}"`,
      null,
      validateReadOptions(options),
    );
    return [...this.#dependencies.applied.machine.collections.byKey]
      .filter(([key]) => key.startsWith(this.#keyPrefix))
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, found]) => this.#decode(key, found));
  }

  async put(name: string, value: T, options?: WriteOptions): Promise<number> {
    const what = `write ${this.#describeDocument(validateDocumentName(name))}`;
    return this.#write(what, name, encodeValue(what, value, this.#parse), options);
  }

  async delete(name: string, options?: WriteOptions): Promise<void> {
    await this.#write(
      `delete ${this.#describeDocument(validateDocumentName(name))}`,
      name,
      null,
      options,
    );
  }

  async #write(
    what: string,
    name: string,
    text: string | null,
    rawOptions: unknown,
  ): Promise<number> {
    const { ifRevision, ifHeld, ...options } = validateWriteOptions(rawOptions);
    const guard = ifHeld && { ifHeld: copyLeaseIdOrThrow(what, ifHeld) };
    const write = { key: this.#keyPrefix + name, text, ifRevision, ...guard };
    const result = (await this.#submitCall(what, write, options)) as WriteResult;
    const refusal = writeErrorOf(what, write, result);
    if (refusal !== null) throw refusal;
    return result.revision;
  }

  /** Resolves once this host has applied everything that was committed before the call. */
  async #submitCall(
    what: string,
    write: DocumentWrite | null,
    options: CallOptions,
  ): Promise<WriteResult | null> {
    const { calls, proposer } = this.#dependencies;
    let call: DocumentCall | undefined;
    try {
      return await calls.begin<WriteResult | null>((done) => {
        call = { write, done };
        if (!proposer.submit(call)) throw queueFullError(what);
      }, options);
    } catch (error) {
      if (call !== undefined) proposer.withdraw(call);
      if (!(error instanceof DwcpError) || error.code !== 'ERR_DWCP_TIMEOUT') throw error;
      throw timeoutError(what, proposer.obstacle() ?? error.message, write !== null);
    }
  }

  #decodeChange({ key, current }: KeyChange): Observable<DocumentChange<T>> {
    if (!key.startsWith(this.#keyPrefix)) return EMPTY;
    if (current === null)
      return of({ name: key.slice(this.#keyPrefix.length), value: null, revision: 0 });
    const decoded = outcomeOf(() => this.#decode(key, current));
    if (decoded.ok) return of(decoded.value);
    this.#dependencies.onException(decoded.error);
    return EMPTY;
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

/** Copies the lease, which the caller could change while the write waits. */
function copyLeaseIdOrThrow(what: string, lease: Lease): LeaseId {
  if (isLeaseKnownLost(lease)) throw leaseLostError(what, lease);
  return { name: lease.name, token: lease.token, cluster: lease.cluster };
}
