/**
 * Tracks pending disk writes in token order: what each makes durable, and which one an outgoing
 * message must wait for. A truncation lowers the `lastIndex` of earlier writes. Once entry 7 has
 * been replaced, the write of the old entry 7 proves nothing about the new one, even if a third
 * leader restores the old one.
 */
import { assert } from '../../util/assert.ts';
import type { Entry, LogIndex, ReplicaId, Snapshot, Term } from './data.ts';
import type { Effect, Persist } from './types.ts';

/** What a completed write means for the replica. */
export interface IssuedWrite {
  readonly token: number;
  readonly issuedAtUs: number;
  /**
   * The highest log index that this write makes durable. It is lowered if the log is truncated
   * while the write is pending.
   */
  lastIndex: LogIndex;
  readonly installedSnapshot: Snapshot | null;
  /** The snapshot that is complete after this chunk is written, or null. */
  readonly fullyWrittenSnapshot: Snapshot | null;
}

/** The replica state that a write reads its content from. */
export interface PersistableState {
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
  #lastIssuedWriteToken = 0;
  #lastDurableWriteToken = 0;
  #termWriteToken = 0;
  #isTermDirty = false;
  #firstDirtyIndex: LogIndex | null = null;
  #snapshotToInstall: Snapshot | null = null;
  readonly #pendingWrites: IssuedWrite[] = [];
  readonly #pendingSnapshotChunkWrites: Effect[] = [];

  get oldestWriteIssuedAtUs(): number | null {
    return this.#pendingWrites[0]?.issuedAtUs ?? null;
  }

  markTermDirty(): void {
    this.#isTermDirty = true;
  }

  onAppended(fromIndex: LogIndex): void {
    this.#firstDirtyIndex = Math.min(this.#firstDirtyIndex ?? fromIndex, fromIndex);
  }

  onTruncated(index: LogIndex): void {
    for (const write of this.#pendingWrites) write.lastIndex = Math.min(write.lastIndex, index - 1);
    if (this.#firstDirtyIndex !== null)
      this.#firstDirtyIndex = Math.min(this.#firstDirtyIndex, index);
  }

  queueSnapshotInstall(snapshot: Snapshot): void {
    for (const write of this.#pendingWrites) write.lastIndex = 0;
    this.#firstDirtyIndex = null;
    this.#snapshotToInstall = snapshot;
  }

  writeChunk(
    snapshot: Snapshot,
    offset: number,
    data: Uint8Array,
    nowUs: number,
    isLastChunk: boolean,
  ): void {
    this.#lastIssuedWriteToken += 1;
    const token = this.#lastIssuedWriteToken;
    this.#pendingWrites.push({
      token,
      issuedAtUs: nowUs,
      lastIndex: 0,
      installedSnapshot: null,
      fullyWrittenSnapshot: isLastChunk ? snapshot : null,
    });
    this.#pendingSnapshotChunkWrites.push({
      type: 'persistSnapshotChunk',
      token,
      snapshot,
      offset,
      data,
    });
  }

  /** Whether this step has anything to write. */
  get hasUnissuedWrites(): boolean {
    return this.#needsPersist || this.#pendingSnapshotChunkWrites.length > 0;
  }

  get #needsPersist(): boolean {
    return this.#isTermDirty || this.#firstDirtyIndex !== null || this.#snapshotToInstall !== null;
  }

  /** Emits this step's disk effects: at most one `persist`, which comes last. */
  flush(source: PersistableState, effects: Effect[]): void {
    for (const chunk of this.#pendingSnapshotChunkWrites) effects.push(chunk);
    this.#pendingSnapshotChunkWrites.length = 0;
    if (!this.#needsPersist) return;
    const from = this.#firstDirtyIndex;
    this.#lastIssuedWriteToken += 1;
    const token = this.#lastIssuedWriteToken;
    if (this.#isTermDirty) this.#termWriteToken = token;
    const { log } = source;
    const lastIndex = from === null ? (this.#snapshotToInstall?.index ?? 0) : log.lastIndex;
    this.#pendingWrites.push({
      token,
      issuedAtUs: source.nowUs,
      lastIndex,
      installedSnapshot: this.#snapshotToInstall,
      fullyWrittenSnapshot: null,
    });
    const persist: Persist = {
      type: 'persist',
      token,
      hardState: { term: source.term, vote: source.vote, commit: source.commit },
      entries: from === null ? [] : log.slice(from, log.lastIndex, Number.POSITIVE_INFINITY),
      snapshot: this.#snapshotToInstall,
    };
    this.#isTermDirty = false;
    this.#firstDirtyIndex = null;
    this.#snapshotToInstall = null;
    effects.push(persist);
  }

  writeTokenToAwait(durability: 'none' | 'term' | 'all'): number | null {
    if (durability === 'none') return null;
    const token = durability === 'term' ? this.#termWriteToken : this.#lastIssuedWriteToken;
    return token > this.#lastDurableWriteToken ? token : null;
  }

  get isTermDurable(): boolean {
    return !this.#isTermDirty && this.#termWriteToken <= this.#lastDurableWriteToken;
  }

  /** Removes and returns the writes up to `token`, oldest first. */
  takeDurableWrites(token: number): readonly IssuedWrite[] {
    assert(token <= this.#lastIssuedWriteToken, 'only an issued write becomes durable');
    this.#lastDurableWriteToken = Math.max(this.#lastDurableWriteToken, token);
    let count = 0;
    while ((this.#pendingWrites[count]?.token ?? Number.POSITIVE_INFINITY) <= token) count += 1;
    return this.#pendingWrites.splice(0, count);
  }
}
