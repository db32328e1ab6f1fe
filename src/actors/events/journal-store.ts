/** Keeps this host's journal in its data directory. The history never keeps an agent from working. */

import type { Storage, StoredRecord } from '../../ports/storage.ts';
import {
  decodeJournal,
  encodeJournal,
  type HostJournal,
  SIGN_OF_LIFE_INTERVAL_MS,
} from '../../protocols/events/journal.ts';
import { type Steps, tryCall } from '../../util/steps.ts';

const JOURNAL_KEY = 'history/journal';

/** Null if there is none, or it cannot be read. */
export function* readJournal(storage: Storage): Steps<HostJournal | null> {
  const listing = yield* tryCall<readonly StoredRecord[]>((done) =>
    storage.list(JOURNAL_KEY, done),
  );
  const record = listing.ok ? listing.value[0] : undefined;
  return record ? decodeJournal(record.value) : null;
}

export class JournalStore {
  readonly #storage: Storage;
  #stored: HostJournal | null = null;
  #dueUs = 0;
  #isWriting = false;

  constructor(storage: Storage) {
    this.#storage = storage;
  }

  /** A write that fails is made good by the next one. */
  storeIfDue(journal: HostJournal, nowUs: number): void {
    // An agent that departs may get no later chance. Otherwise writes must not pile up on a hung disk.
    const hasDeparted = journal.departure !== (this.#stored?.departure ?? 'none');
    if (this.#isWriting && !hasDeparted) return;
    if (nowUs < this.#dueUs && this.#stored && hasSameContent(journal, this.#stored)) return;
    this.#stored = journal;
    this.#dueUs = nowUs + SIGN_OF_LIFE_INTERVAL_MS * 1000;
    this.#isWriting = true;
    this.#storage.put(JOURNAL_KEY, encodeJournal(journal), () => {
      this.#isWriting = false;
    });
  }
}

function hasSameContent(a: HostJournal, b: HostJournal): boolean {
  const areSame = (x: readonly unknown[], y: readonly unknown[]): boolean =>
    x.length === y.length && x.every((note, at) => note === y[at]);
  return (
    a.departure === b.departure &&
    a.outage === b.outage &&
    areSame(a.pauses, b.pauses) &&
    areSame(a.unsent, b.unsent)
  );
}
