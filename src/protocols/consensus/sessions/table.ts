/**
 * Client sessions for exactly-once execution (Raft thesis, section 6.3). A command that is retried,
 * after a lost reply or a leader failure, gets its cached result and does not run again. The table
 * is replicated state: only log entries change it, and every snapshot includes it.
 */

import { assert } from '../../../util/assert.ts';
import { concatBytes } from '../../../util/concat-bytes.ts';
import { getU64, putU64, type SessionCommand } from './command.ts';

/** The result of applying a {@link SessionCommand}. */
export type SessionResult =
  | { readonly kind: 'opened'; readonly session: number }
  /** `repeated`: the command ran earlier, and this is its cached result. */
  | { readonly kind: 'ran'; readonly answer: Uint8Array; readonly repeated: boolean }
  | { readonly kind: 'closed' }
  /** The session was evicted or never existed. Its pending commands may or may not have run. */
  | { readonly kind: 'unknownSession' }
  /** The client already acknowledged this result, so it is no longer cached. */
  | { readonly kind: 'alreadyAnswered' }
  /** The command did not run, because the session has too many unacknowledged results. */
  | { readonly kind: 'windowFull' };

/** Bounds the sessions and their cached results. */
export interface SessionLimits {
  /** At this limit, the least recently used session is evicted. */
  readonly sessions: number;
  readonly answersPerSession: number;
}

interface Session {
  readonly id: number;
  /** Index of the last log entry that used this session. */
  lastUsedIndex: number;
  answeredThrough: number;
  readonly answers: Map<number, Uint8Array>;
}

const U64_BYTES = 8;

export class SessionTable {
  readonly #limits: SessionLimits;
  #sessions: Map<number, Session> = new Map();

  constructor(limits: SessionLimits) {
    assert(limits.sessions > 0 && limits.answersPerSession > 0, 'session limits are above 0');
    this.#limits = limits;
  }

  get count(): number {
    return this.#sessions.size;
  }

  /** Calls `run` at most once per (session, sequence), however often a command is repeated. */
  apply(
    index: number,
    command: SessionCommand,
    run: (command: Uint8Array) => Uint8Array,
  ): SessionResult {
    if (command.kind === 'open') return this.#open(index);
    const session = this.#sessions.get(command.session);
    if (session === undefined) return { kind: 'unknownSession' };
    session.lastUsedIndex = index;
    if (command.kind === 'close') {
      this.#sessions.delete(session.id);
      return { kind: 'closed' };
    }
    this.#forgetAnswered(session, command.answeredThrough);
    const { sequence } = command;
    const cachedAnswer = session.answers.get(sequence);
    if (cachedAnswer !== undefined) return { kind: 'ran', answer: cachedAnswer, repeated: true };
    if (sequence <= session.answeredThrough) return { kind: 'alreadyAnswered' };
    if (session.answers.size >= this.#limits.answersPerSession) return { kind: 'windowFull' };
    const answer = run(command.command);
    session.answers.set(sequence, answer);
    return { kind: 'ran', answer, repeated: false };
  }

  #open(index: number): SessionResult {
    assert(!this.#sessions.has(index), `only one session opens at index ${index}`);
    if (this.#sessions.size >= this.#limits.sessions) this.#evictLeastRecentlyUsed();
    this.#sessions.set(index, {
      id: index,
      lastUsedIndex: index,
      answeredThrough: 0,
      answers: new Map(),
    });
    return { kind: 'opened', session: index };
  }

  #evictLeastRecentlyUsed(): void {
    let oldest: Session | null = null;
    for (const session of this.#sessions.values()) {
      if (oldest === null || session.lastUsedIndex < oldest.lastUsedIndex) oldest = session;
    }
    if (oldest !== null) this.#sessions.delete(oldest.id);
  }

  #forgetAnswered(session: Session, answeredThrough: number): void {
    // Skip the scan if nothing new was acknowledged, as for all but the first command of a batch.
    if (answeredThrough <= session.answeredThrough) return;
    session.answeredThrough = answeredThrough;
    for (const sequence of session.answers.keys()) {
      if (sequence <= session.answeredThrough) session.answers.delete(sequence);
    }
  }

  /** Sorts everything, so that replicas with the same history produce the same bytes. */
  encode(): Uint8Array {
    const parts: Uint8Array[] = [encodeU64s(this.#sessions.size)];
    for (const session of [...this.#sessions.values()].sort((a, b) => a.id - b.id)) {
      const { id, lastUsedIndex, answeredThrough, answers } = session;
      parts.push(encodeU64s(id, lastUsedIndex, answeredThrough, answers.size));
      for (const [sequence, answer] of [...answers].sort(([a], [b]) => a - b)) {
        parts.push(encodeU64s(sequence, answer.length), answer);
      }
    }
    return concatBytes(parts);
  }

  /** Replaces the whole table. `bytes` must come from `encode`. */
  restore(bytes: Uint8Array): void {
    const reader = new SessionTableReader(bytes);
    const sessions: Map<number, Session> = new Map();
    for (let sessionsLeft = reader.number(); sessionsLeft > 0; sessionsLeft -= 1) {
      const [id, lastUsedIndex, answeredThrough] = [
        reader.number(),
        reader.number(),
        reader.number(),
      ];
      const answers: Map<number, Uint8Array> = new Map();
      for (let answersLeft = reader.number(); answersLeft > 0; answersLeft -= 1) {
        const sequence = reader.number();
        answers.set(sequence, reader.bytes(reader.number()));
      }
      sessions.set(id, { id, lastUsedIndex, answeredThrough, answers });
    }
    assert(reader.isAtEnd, 'a session table has no trailing bytes');
    this.#sessions = sessions;
  }
}

class SessionTableReader {
  readonly #bytes: Uint8Array;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.#offset === this.#bytes.length;
  }

  number(): number {
    const value = getU64(this.#bytes, this.#offset);
    assert(value !== null, 'the digest of the snapshot was checked');
    this.#offset += U64_BYTES;
    return value;
  }

  bytes(count: number): Uint8Array {
    assert(this.#offset + count <= this.#bytes.length, 'the digest of the snapshot was checked');
    this.#offset += count;
    return this.#bytes.slice(this.#offset - count, this.#offset);
  }
}

function encodeU64s(...values: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(values.length * U64_BYTES);
  for (const [at, value] of values.entries()) putU64(bytes, at * U64_BYTES, value);
  return bytes;
}
