/**
 * Tracks pending disk writes in token order: what each makes durable, and which one an outgoing
 * message must wait for. A truncation lowers the `lastIndex` of earlier writes. Once entry 7 has
 * been replaced, the write of the old entry 7 proves nothing about the new one, even if a third
 * leader restores the old one.
 */
import { assert } from '../../util/assert.ts';
import type { Effect, Entry, LogIndex, Persist, ReplicaId, Snapshot, Term } from './types.ts';

/** What a completed write means for the replica. */
export interface CompletedWrite {
  readonly token: number;
  readonly sinceUs: number;
  /**
   * The highest log index that this write makes durable. It is lowered if the log is truncated
   * while the write is pending.
   */
  lastIndex: LogIndex;
  readonly installs: Snapshot | null;
  /** The snapshot that is complete after this chunk is written, or null. */
  readonly completes: Snapshot | null;
}

/** The replica state that a write reads its content from. */
export interface DiskSource {
  readonly nowUs: number;
  readonly term: Term;
  readonly vote: ReplicaId | null;
  readonly commit: LogIndex;
  readonly log: {
    readonly lastIndex: LogIndex;
    slice(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[];
  };
}

export class DiskQueue {
  #issuedToken = 0;
  #durableToken = 0;
  #termToken = 0;
  #isTermDirty = false;
  #dirtyFrom: LogIndex | null = null;
  #installing: Snapshot | null = null;
  readonly #writes: CompletedWrite[] = [];
  readonly #chunks: Effect[] = [];

  get oldestSinceUs(): number | null {
    return this.#writes[0]?.sinceUs ?? null;
  }

  markTermDirty(): void {
    this.#isTermDirty = true;
  }

  onAppended(fromIndex: LogIndex): void {
    this.#dirtyFrom = Math.min(this.#dirtyFrom ?? fromIndex, fromIndex);
  }

  onTruncated(index: LogIndex): void {
    for (const write of this.#writes) write.lastIndex = Math.min(write.lastIndex, index - 1);
    if (this.#dirtyFrom !== null) this.#dirtyFrom = Math.min(this.#dirtyFrom, index);
  }

  install(snapshot: Snapshot): void {
    for (const write of this.#writes) write.lastIndex = 0;
    this.#dirtyFrom = null;
    this.#installing = snapshot;
  }

  writeChunk(
    snapshot: Snapshot,
    offset: number,
    data: Uint8Array,
    nowUs: number,
    completes: boolean,
  ): void {
    this.#issuedToken += 1;
    const token = this.#issuedToken;
    this.#writes.push({
      token,
      sinceUs: nowUs,
      lastIndex: 0,
      installs: null,
      completes: completes ? snapshot : null,
    });
    this.#chunks.push({ type: 'persistSnapshotChunk', token, snapshot, offset, data });
  }

  /** Whether this step has anything to write. */
  get hasPendingWrites(): boolean {
    return this.#needsPersist || this.#chunks.length > 0;
  }

  get #needsPersist(): boolean {
    return this.#isTermDirty || this.#dirtyFrom !== null || this.#installing !== null;
  }

  /** Emits this step's disk effects: at most one `persist`, which comes last. */
  flush(source: DiskSource, effects: Effect[]): void {
    for (const chunk of this.#chunks) effects.push(chunk);
    this.#chunks.length = 0;
    if (!this.#needsPersist) return;
    const from = this.#dirtyFrom;
    this.#issuedToken += 1;
    const token = this.#issuedToken;
    if (this.#isTermDirty) this.#termToken = token;
    const { log } = source;
    const lastIndex = from === null ? (this.#installing?.index ?? 0) : log.lastIndex;
    this.#writes.push({
      token,
      sinceUs: source.nowUs,
      lastIndex,
      installs: this.#installing,
      completes: null,
    });
    const persist: Persist = {
      type: 'persist',
      token,
      hardState: { term: source.term, vote: source.vote, commit: source.commit },
      entries: from === null ? [] : log.slice(from, log.lastIndex, Number.POSITIVE_INFINITY),
      snapshot: this.#installing,
    };
    this.#isTermDirty = false;
    this.#dirtyFrom = null;
    this.#installing = null;
    effects.push(persist);
  }

  tokenFor(durability: 'none' | 'term' | 'all'): number | null {
    if (durability === 'none') return null;
    const token = durability === 'term' ? this.#termToken : this.#issuedToken;
    return token > this.#durableToken ? token : null;
  }

  get isTermDurable(): boolean {
    return !this.#isTermDirty && this.#termToken <= this.#durableToken;
  }

  /** Removes and returns the writes up to `token`, oldest first. */
  takeCompleted(token: number): readonly CompletedWrite[] {
    assert(token <= this.#issuedToken, 'only an issued write becomes durable');
    this.#durableToken = Math.max(this.#durableToken, token);
    let count = 0;
    while ((this.#writes[count]?.token ?? Number.POSITIVE_INFINITY) <= token) count += 1;
    return this.#writes.splice(0, count);
  }
}
