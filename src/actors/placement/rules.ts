/** The rules of all VMs on this host: read at the start, told to peers, and durable before they count. */
import type { VmRules } from '../../ports/placement.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type { RuleBook, RuleEntry } from '../../protocols/placement/rule-book.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { guestName } from '../../util/input/name.ts';
import type { ActorContext } from '../host/system.ts';
import { parseRules } from './rules-json.ts';

export type RuleNews =
  | { readonly type: 'rulesRead'; readonly outcome: Outcome<readonly StoredRecord[]> }
  | {
      readonly type: 'rulesStored';
      readonly entry: RuleEntry;
      readonly outcome: Outcome<void>;
      /** Null for what a peer said. */
      readonly done: Completion<void> | null;
    };

export interface RuleTableParts {
  readonly self: string;
  readonly storage: Storage;
  /** To every peer that is linked, or to one. */
  readonly tell: (entries: readonly RuleEntry[], peer: string | null) => void;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

type Context = ActorContext<RuleNews>;

const PREFIX = 'vm-rules/';
/** Far below what a frame may have. */
const ENTRIES_PER_MESSAGE = 50;

export class RuleTable {
  readonly #parts: RuleTableParts;
  readonly #book: RuleBook;

  constructor(parts: RuleTableParts, book: RuleBook, context: Context) {
    this.#parts = parts;
    this.#book = book;
    const read = context.completion<readonly StoredRecord[]>((outcome) => {
      return { type: 'rulesRead', outcome };
    });
    context.effect(() => parts.storage.list(PREFIX, read));
  }

  set(vm: string, rules: VmRules | null, done: Completion<void>, context: Context): void {
    if (!this.#book.isFull)
      return this.#store(this.#book.next(vm, this.#parts.self, rules), done, context);
    const error = new DwcpError('ERR_DWCP_LIMIT', 'too many VMs have rules', {
      hint: 'Take back the rules of VMs that are gone: dwcp vm set VM --clear',
    });
    context.effect(() => done(failed(error)));
  }

  heard(entries: readonly RuleEntry[], context: Context): void {
    for (const entry of entries) if (this.#book.isNews(entry)) this.#store(entry, null, context);
  }

  /** It may have been away. */
  greet(peer: string, context: Context): void {
    const entries = this.#book.entries();
    for (let at = 0; at < entries.length; at += ENTRIES_PER_MESSAGE) {
      const some = entries.slice(at, at + ENTRIES_PER_MESSAGE);
      context.effect(() => this.#parts.tell(some, peer));
    }
  }

  receive(news: RuleNews, context: Context): void {
    if (news.type === 'rulesRead') return this.#read(news.outcome);
    const { entry, outcome, done } = news;
    if (!outcome.ok) return done === null ? undefined : context.effect(() => done(outcome));
    this.#book.merge(entry);
    if (done === null) return;
    context.effect(() => {
      this.#parts.tell([entry], null);
      done(succeeded(undefined));
    });
  }

  #store(entry: RuleEntry, done: Completion<void> | null, context: Context): void {
    const stored = context.completion<void>((outcome) => {
      return { type: 'rulesStored', entry, outcome, done };
    });
    const value = new TextEncoder().encode(encodeEntry(entry));
    context.effect(() => this.#parts.storage.put(`${PREFIX}${entry.vm}`, value, stored));
  }

  #read(outcome: Outcome<readonly StoredRecord[]>): void {
    for (const { key, value } of outcome.ok ? outcome.value : []) {
      const entry = decodeEntry(new TextDecoder().decode(value));
      if (entry !== null) this.#book.merge(entry);
      else this.#parts.log({ key }, 'a record of rules is damaged: say them again');
    }
  }
}

export function encodeEntry({ vm, version, author, rules }: RuleEntry): string {
  return JSON.stringify({ vm, version, author, rules });
}

/** Null for what no host says. */
export function decodeEntry(json: string): RuleEntry | null {
  try {
    const { vm, version, author, rules } = JSON.parse(json) as Record<string, unknown>;
    const isNamed =
      typeof vm === 'string' && guestName.read(vm) !== null && typeof author === 'string';
    if (!isNamed || !Number.isSafeInteger(version) || Number(version) < 1) return null;
    return { vm, version: Number(version), author, rules: parseRules(JSON.stringify(rules)) };
  } catch {
    return null;
  }
}
