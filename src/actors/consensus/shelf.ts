/**
 * A `Shelf` stores one kind of named JSON document, such as VM definitions, in the replicated log,
 * and gives typed, validated access to them.
 */

import type { z } from 'zod';
import type { EventNote } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guarded } from '../../ports/lease.ts';
import type { DocumentCommand, OwnershipRefusal } from '../../ports/ownership/types.ts';
import { leaseLostError } from '../../protocols/ownership/guards.ts';
import { LoggedDocument } from '../../protocols/ownership/logged-document.ts';
import {
  FORMAT_3_QUOTA_CHARS,
  type QuotaPurpose,
  quotaBytes,
  TOTAL_DOCUMENT_BYTES_MAX,
} from '../../protocols/ownership/quota.ts';
import { formatPendingError } from '../../protocols/ownership/upgrade.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import type { InterruptibleWork } from '../../util/slices.ts';
import type { AppliedLog } from './applied-log.ts';
import { changeRejectedError } from './change-errors.ts';

export interface ShelfDependencies {
  readonly self: string;
  readonly ownership: Pick<Ownership, 'propose'>;
  readonly applied: Pick<AppliedLog, 'machine'>;
}

export interface DocumentKind<T> {
  /** The prefix of this kind's keys in the log. At most 15 bytes. */
  readonly prefix: string;
  /** A document that fails validation is treated as absent. */
  readonly schema: z.ZodType<T>;
  /** Which share of the quota a change may use, unless `put` names another. Default `operator`. */
  readonly purpose?: QuotaPurpose;
  /**
   * Whether a pending `draft` of a document, proposed by `voter`, means the same as this host's
   * `ownDocument` value. If so, this host proposes that draft instead, because under PBFT a document
   * changes only when enough voters submit identical text.
   */
  readonly isEquivalentDraft?: (ownDocument: T, draft: T, voter: string) => boolean;
  /** What the cluster's history says of a change, if anything. Null is no document. */
  readonly eventOf?: (name: string, before: T | null, after: T | null) => EventNote | null;
}

interface PutOptions extends Guarded {
  readonly purpose?: QuotaPurpose | undefined;
}

const PROPOSAL_TIMEOUT_MS = 10_000;

type DocumentsByName = ReadonlyMap<string, LoggedDocument>;

/** What was parsed of one kind. All its shelves share it, so each revision is parsed once. */
interface ParseCache<T> {
  readonly values: WeakMap<LoggedDocument, T | null>;
  readonly valuesByDocumentMap: WeakMap<DocumentsByName, ReadonlyMap<string, T>>;
}

const parseCacheByKind = new WeakMap<object, ParseCache<unknown>>();

export class Shelf<T> {
  readonly #dependencies: ShelfDependencies;
  readonly #kind: DocumentKind<T>;
  readonly #parseCache: ParseCache<T>;
  /** What the changes that are under way will add to the documents. */
  #pendingBytes = 0;

  constructor(dependencies: ShelfDependencies, kind: DocumentKind<T>) {
    this.#dependencies = dependencies;
    this.#kind = kind;
    const parseCache = parseCacheByKind.get(kind) ?? {
      values: new WeakMap(),
      valuesByDocumentMap: new WeakMap(),
    };
    parseCacheByKind.set(kind, parseCache);
    this.#parseCache = parseCache as ParseCache<T>;
  }

  document(name: string): LoggedDocument | undefined {
    return this.#dependencies.applied.machine.documents.byKey.get(this.#kind.prefix + name);
  }

  /**
   * Returns a document from this host's copy of the log, which may lag. Call `catchUp` first for a
   * current value.
   */
  get(name: string): T | null {
    const document = this.document(name);
    return document === undefined ? null : this.#valueOf(document);
  }

  /**
   * All valid documents of this kind, sorted by name. It is the same map until one of them changes.
   * Where there may be thousands, run `parseAll` first.
   */
  all(): ReadonlyMap<string, T> {
    const documents = this.#documents();
    const cachedValuesByName = this.#parseCache.valuesByDocumentMap.get(documents);
    if (cachedValuesByName !== undefined) return cachedValuesByName;
    const all = new Map<string, T>();
    for (const [name, document] of documents) {
      const value = this.#valueOf(document);
      if (value !== null) all.set(name, value);
    }
    this.#parseCache.valuesByDocumentMap.set(documents, all);
    return all;
  }

  /** The sorted names of all documents of this kind, valid or not. */
  names(): Iterable<string> {
    return this.#documents().keys();
  }

  /** Parses the documents that are new. It ends in a turn in which none is left. */
  *parseAll(): InterruptibleWork<void> {
    const { values, valuesByDocumentMap } = this.#parseCache;
    while (!valuesByDocumentMap.has(this.#documents())) {
      const unparsedDocuments = [...this.#documents().values()].filter((each) => !values.has(each));
      if (unparsedDocuments.length === 0) return;
      for (const document of unparsedDocuments) {
        this.#valueOf(document);
        yield;
      }
    }
  }

  #documents(): DocumentsByName {
    return this.#dependencies.applied.machine.documents.withPrefix(this.#kind.prefix);
  }

  #valueOf(document: LoggedDocument): T | null {
    const { values } = this.#parseCache;
    if (!values.has(document)) values.set(document, this.#parseDocument(document.text));
    return values.get(document) ?? null;
  }

  /** Completes once this host has applied everything that was committed before the call. */
  catchUp(done: Completion<void>): void {
    this.#propose({ type: 'barrier', host: this.#dependencies.self }, done);
  }

  /**
   * Waits until this host has applied all committed log entries, then stores the value that `computeValue`
   * returns as the document `name`.
   */
  change(name: string, computeValue: () => Outcome<T | null>, done: Completion<void>): void {
    this.catchUp((caughtUp) => {
      const value = caughtUp.ok ? computeValue() : caughtUp;
      if (value.ok) this.put(name, value.value, done);
      else done(value);
    });
  }

  /**
   * Writes a document, or removes it if `value` is null. This is a compare-and-swap: it fails if
   * the log has a later revision than the one this host sees now.
   */
  put(
    name: string,
    value: T | null,
    done: Completion<void>,
    { purpose, ifHeld }: PutOptions = {},
  ): void {
    const commandFields = this.#commandFieldsFor(name);
    const text = value === null ? null : this.#jsonToPropose(commandFields.key, value);
    const sizeBytes =
      text === null ? 0 : LoggedDocument.of(commandFields.key, 0, text, []).sizeBytes;
    const addedBytes = sizeBytes - (this.document(name)?.sizeBytes ?? 0);
    const event = this.#kind.eventOf?.(name, this.get(name), value);
    const command = { type: 'put', ...commandFields, text, ...(event && { event }) } as const;
    this.#proposeWithinQuota({ ...command, ...(ifHeld && { ifHeld }) }, addedBytes, purpose, done);
  }

  annotate(name: string, note: string, done: Completion<void>): void {
    const command = { type: 'annotate', ...this.#commandFieldsFor(name), note } as const;
    this.#proposeWithinQuota(command, note.length, undefined, done);
  }

  #proposeWithinQuota(
    command: DocumentCommand & Guarded,
    addedBytes: number,
    purpose: QuotaPurpose | undefined,
    done: Completion<void>,
  ): void {
    const { documents, format, eraVoting } = this.#dependencies.applied.machine;
    if (addedBytes <= 0 || !format.hasByteQuotas) return this.#propose(command, done);
    const limitBytes = quotaBytes(
      purpose ?? this.#kind.purpose ?? 'operator',
      eraVoting.era.engine,
    );
    const totalBytes = documents.sizeBytes + this.#pendingBytes + addedBytes;
    if (totalBytes > limitBytes) return done(failed(quotaExceededError(limitBytes, [])));
    this.#pendingBytes += addedBytes;
    this.#propose(command, (outcome) => {
      this.#pendingBytes -= addedBytes;
      done(outcome);
    });
  }

  #commandFieldsFor(name: string) {
    const revision = this.document(name)?.revision ?? 0;
    return { host: this.#dependencies.self, key: this.#kind.prefix + name, revision };
  }

  #jsonToPropose(key: string, value: T): string {
    const { self, applied } = this.#dependencies;
    const matchingDraft = applied.machine.documents.draftsOf(key).find(({ host, text }) => {
      const draft = host === self ? null : this.#parseDocument(text ?? '');
      return draft !== null && this.#kind.isEquivalentDraft?.(value, draft, host);
    });
    return JSON.stringify(
      matchingDraft
        ? this.#parseDocument(matchingDraft.text ?? '')
        : this.#kind.schema.parse(value),
    );
  }

  #parseDocument(text: string): T | null {
    return this.#kind.schema.safeParse(readJson(text)).data ?? null;
  }

  #propose(command: DocumentCommand & Guarded, done: Completion<void>): void {
    this.#dependencies.ownership.propose([command], PROPOSAL_TIMEOUT_MS, (outcome) => {
      if (!outcome.ok) return done(outcome);
      const answer = outcome.value;
      done(answer.ok ? succeeded(undefined) : failed(this.#errorForRefusal(answer.code, command)));
    });
  }

  #errorForRefusal(code: OwnershipRefusal, command: DocumentCommand & Guarded): DwcpError {
    const { self, applied } = this.#dependencies;
    if (code === 'leaseLost' && command.ifHeld)
      return leaseLostError('save the change', command.ifHeld);
    if (code === 'unknownVm') {
      const hosts = applied.machine.votersBeforeFormat2();
      return formatPendingError('store VM definitions, rules or roll-outs', hosts);
    }
    if (code === 'notVouched' && command.type === 'put') {
      const missingVoterCount = Math.max(
        1,
        applied.machine.documents.countMissingDraftVotes(command),
      );
      const what = `the change requested on ${self} is recorded, but not in effect yet: under consensus "pbft" (Byzantine fault tolerance), other voters must confirm it`;
      const hint = `Run the same command on ${missingVoterCount} more of the voters (the hosts that vote on cluster changes).`;
      return new DwcpError('ERR_DWCP_CONSENT', what, { hint });
    }
    if (code === 'otherRevision') {
      const hint = 'Review the other change, and repeat yours if it is still needed.';
      return new DwcpError(
        'ERR_DWCP_USAGE',
        'your change was not saved: another change to the same VM definition, placement rule, setting or roll-out was accepted first',
        {
          hint,
        },
      );
    }
    if (code !== 'full') return changeRejectedError(code);
    const { format, upgrade } = applied.machine;
    return format.hasByteQuotas
      ? quotaExceededError(TOTAL_DOCUMENT_BYTES_MAX, [])
      : quotaExceededError(FORMAT_3_QUOTA_CHARS, upgrade.hostsBlockingUpgrade());
  }
}

function quotaExceededError(limitBytes: number, awaitedHosts: readonly string[]): DwcpError {
  const what = `the cluster has reached its limit of VM definitions and rules, ${limitBytes / 2 ** 20} MiB`;
  const removalHint =
    'Remove those of VMs that no longer exist: "dwcp vm undefine VM" and "dwcp vm set VM --clear".';
  const upgradeHint = `The limit rises once dwcp 0.4.0 or later has run on ${awaitedHosts.join(', ')}.`;
  const hint = awaitedHosts.length === 0 ? removalHint : `${removalHint} ${upgradeHint}`;
  return new DwcpError('ERR_DWCP_LIMIT', what, { hint, isRetryable: false });
}
