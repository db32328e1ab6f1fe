/** Turns reads and writes of documents into calls of the proposer, and their results into promises. */
import type { CallOptions, Lease, Write } from '../../../api.ts';
import type { DocumentWrite, WriteResult } from '../../../ports/ownership/collections.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { PendingCalls } from '../../../util/pending-calls.ts';
import { copyLeaseOrThrow } from '../elections/term.ts';
import { queueFullError, timeoutError, writeErrorOf } from './errors.ts';
import type { DocumentCall, DocumentProposer } from './proposer.ts';

/** What `Documents.write` returns. */
export class PreparedWrite implements Write {
  readonly collection: string;
  readonly name: string;
  /** Such as `write the document "a" of "b"`. */
  readonly what: string;
  readonly change: DocumentWrite;

  constructor(collection: string, name: string, what: string, change: DocumentWrite) {
    this.collection = collection;
    this.name = name;
    this.what = what;
    this.change = change;
    Object.freeze(this);
  }
}

export class DocumentCalls {
  readonly #calls: Pick<PendingCalls, 'begin'>;
  readonly #proposer: DocumentProposer;

  constructor(calls: Pick<PendingCalls, 'begin'>, proposer: DocumentProposer) {
    this.#calls = calls;
    this.#proposer = proposer;
  }

  /** Resolves once this host has applied everything that was committed before the call. */
  catchUp(what: string, options: CallOptions): Promise<unknown> {
    return this.#submit(what, [], options);
  }

  /** Applies all writes or none, and resolves with the revision of those that left a document. */
  async commit(
    prepared: readonly PreparedWrite[],
    { ifHeld, ...options }: CallOptions & { readonly ifHeld: Lease | null },
  ): Promise<number> {
    const what =
      prepared.length === 1 ? `${prepared[0]?.what}` : `commit ${prepared.length} writes`;
    const guard = ifHeld && { ifHeld: copyLeaseOrThrow(what, ifHeld) };
    const writes = prepared.map(({ change }, index) => ({
      ...change,
      ...(index === 0 ? guard : { joinsPrevious: true as const }),
    }));
    const results = await this.#submit(what, writes, options);
    const conflicting = writes.findIndex(({ ifRevision }, index) => {
      const { verdict, revision } = results[index] as WriteResult;
      return verdict === 'conflict' && ifRevision !== null && ifRevision !== revision;
    });
    const index = Math.max(0, conflicting);
    const refusal = writeErrorOf(
      prepared[conflicting]?.what ?? what,
      writes[index] as DocumentWrite,
      results[index] as WriteResult,
    );
    if (refusal !== null) throw refusal;
    return Math.max(...results.map(({ revision }) => revision));
  }

  async #submit(
    what: string,
    writes: readonly DocumentWrite[],
    options: CallOptions,
  ): Promise<readonly WriteResult[]> {
    const proposer = this.#proposer;
    let call: DocumentCall | undefined;
    try {
      return await this.#calls.begin<readonly WriteResult[]>((done) => {
        call = { writes, done };
        if (!proposer.submit(call)) throw queueFullError(what);
      }, options);
    } catch (error) {
      if (call !== undefined) proposer.withdraw(call);
      if (!(error instanceof DwcpError) || error.code !== 'ERR_DWCP_TIMEOUT') throw error;
      throw timeoutError(what, proposer.obstacle() ?? error.message, writes.length > 0);
    }
  }
}
