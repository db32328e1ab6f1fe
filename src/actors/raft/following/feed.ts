/**
 * Streams committed entries to non-voting followers in order, or a snapshot if the entries are no
 * longer buffered. Followers acknowledge what they have applied, which provides flow control.
 */
import type { dwcp } from '#wire';
import type { SnapshotHasher } from '../../../protocols/consensus/application.ts';
import { type HashedData, joinAndHash } from '../../../protocols/consensus/hashing.ts';
import type { Entry } from '../../../protocols/raft/data.ts';
import { entryBytes } from '../../../protocols/raft/entry-size.ts';
import { entryToWire, replicaActorPath } from '../wire.ts';

const BUFFERED_ENTRIES_MAX = 4096;
const BUFFERED_BYTES_MAX = 4 << 20;
/** The most unacknowledged bytes in flight to one follower. */
const UNACKED_BYTES_MAX = 1 << 20;
const FEED_MESSAGE_TARGET_BYTES = 128 << 10;
const FOLLOWERS_MAX = 1024;
/** A follower that is silent for this long is forgotten. Followers poll every second. */
const FOLLOWER_EXPIRY_US = 5_000_000;

export interface FeedOptions {
  readonly group: string;
  /** The cluster's initial voters. */
  readonly members: readonly string[];
  readonly digest: SnapshotHasher;
  /** The whole state as of the last applied entry. */
  readonly encode: () => { readonly index: number; readonly parts: readonly Uint8Array[] };
  /** The current term and commit index, which every message to a follower includes. */
  readonly status: () => { readonly term: number; readonly commitIndex: number };
  readonly leader: () => string | null;
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
}

interface Follower {
  lastContactUs: number;
  appliedIndex: number;
  sentIndex: number;
}

interface BufferedEntry {
  readonly entry: Entry;
  readonly bytes: number;
}

interface EncodedSnapshot extends HashedData {
  readonly index: number;
}

export class ReplicaFeed {
  readonly #options: FeedOptions;
  readonly #followers = new Map<string, Follower>();
  #buffer: BufferedEntry[] = [];
  #bufferedBytes = 0;
  /** The index of the newest entry that was committed here. */
  #lastCommittedIndex: number;
  #encodedSnapshot: EncodedSnapshot | null = null;
  #isEncodingSnapshot = false;
  #hasNewEntries = false;

  constructor(options: FeedOptions, appliedIndex: number) {
    this.#options = options;
    this.#lastCommittedIndex = appliedIndex;
  }

  /** Entries were committed since the last {@link flush}, and there is at least one follower. */
  get hasNewEntries(): boolean {
    return this.#hasNewEntries && this.#followers.size > 0;
  }

  /**
   * Buffers newly committed entries for the followers. With no followers nothing is buffered,
   * because a new follower starts from a snapshot anyway.
   */
  onEntriesCommitted(entries: readonly Entry[]): void {
    const last = entries.at(-1);
    if (last === undefined) return;
    if (this.#followers.size === 0) return this.restored(last.index);
    this.#hasNewEntries = true;
    this.#lastCommittedIndex = last.index;
    for (const entry of entries) {
      const bytes = entryBytes(entry);
      this.#buffer.push({ entry, bytes });
      this.#bufferedBytes += bytes;
    }
    const isFull =
      this.#buffer.length > BUFFERED_ENTRIES_MAX || this.#bufferedBytes > BUFFERED_BYTES_MAX;
    if (isFull) this.#evictOlderHalf();
  }

  #evictOlderHalf(): void {
    const evicted = this.#buffer.splice(0, this.#buffer.length >> 1);
    for (const { bytes } of evicted) this.#bufferedBytes -= bytes;
  }

  /** Drops the buffered entries, because a snapshot has advanced the state to `index`. */
  restored(index: number): void {
    this.#buffer = [];
    this.#bufferedBytes = 0;
    this.#lastCommittedIndex = index;
  }

  onFollowRequest(peer: string, request: dwcp.RaftFollow, nowUs: number): void {
    this.#forgetSilentFollowers(nowUs);
    const before = this.#followers.get(peer);
    if (before === undefined && this.#followers.size >= FOLLOWERS_MAX) return;
    const { appliedIndex } = request;
    // No progress since the follower's last request, so assume that the sent entries were lost.
    const hasMadeNoProgress = before === undefined || before.appliedIndex === appliedIndex;
    const sentIndex = hasMadeNoProgress ? appliedIndex : Math.max(before.sentIndex, appliedIndex);
    const follower = { lastContactUs: nowUs, appliedIndex, sentIndex };
    this.#followers.set(peer, follower);
    if (!request.group) this.#send(peer, { founders: [...this.#options.members] });
    else if (!this.#hasEntriesAfter(appliedIndex)) this.#sendSnapshotChunk(peer, request);
    else if (!this.#sendEntries(peer, follower)) this.#send(peer, {});
  }

  flush(): void {
    this.#hasNewEntries = false;
    for (const [peer, follower] of this.#followers) {
      if (this.#hasEntriesAfter(follower.sentIndex)) this.#sendEntries(peer, follower);
      // The entries that this follower needs are no longer buffered. Skip them; its next request
      // gets a snapshot.
      else follower.sentIndex = this.#lastCommittedIndex;
    }
  }

  /**
   * Whether a follower at `index` can be served from the buffer, without a snapshot. This is also
   * true if the follower is ahead of us, which happens when it last read from another voter.
   */
  #hasEntriesAfter(index: number): boolean {
    return index + 1 >= (this.#buffer[0]?.entry.index ?? this.#lastCommittedIndex + 1);
  }

  /** Sends the entries that fit the follower's window. Returns false if it sent none. */
  #sendEntries(peer: string, follower: Follower): boolean {
    const first = this.#buffer[0]?.entry.index ?? 0;
    let unackedBytes = 0;
    for (let at = follower.appliedIndex + 1; at <= follower.sentIndex; at += 1) {
      unackedBytes += this.#buffer[at - first]?.bytes ?? 0;
    }
    let hasSent = false;
    while (follower.sentIndex < this.#lastCommittedIndex && unackedBytes < UNACKED_BYTES_MAX) {
      const previousIndex = follower.sentIndex;
      const entries: dwcp.IRaftEntry[] = [];
      let bytes = 0;
      for (let at = previousIndex + 1 - first; bytes < FEED_MESSAGE_TARGET_BYTES; at += 1) {
        const buffered = this.#buffer[at];
        if (buffered === undefined) break;
        entries.push(entryToWire(buffered.entry));
        bytes += buffered.bytes;
      }
      follower.sentIndex += entries.length;
      unackedBytes += bytes;
      hasSent = true;
      this.#send(peer, { entries: { previousIndex, entries } });
    }
    return hasSent;
  }

  #sendSnapshotChunk(peer: string, request: dwcp.RaftFollow): void {
    const isContinuation =
      this.#encodedSnapshot !== null && request.stateIndex === this.#encodedSnapshot.index;
    if (
      this.#encodedSnapshot === null ||
      (!isContinuation && !this.#hasEntriesAfter(this.#encodedSnapshot.index))
    )
      this.#encodeSnapshot();
    // A large state takes many turns, and the follower asks again.
    if (this.#encodedSnapshot === null) return this.#send(peer, {});
    const { index, data, digest } = this.#encodedSnapshot;
    // Nothing is committed yet, or this voter is still loading its own state.
    if (index === 0) {
      this.#encodedSnapshot = null;
      return this.#send(peer, {});
    }
    const offset = isContinuation ? Math.min(request.stateBytes, data.length) : 0;
    const state = {
      index,
      sizeBytes: data.length,
      digest,
      offset,
      data: data.subarray(offset, offset + FEED_MESSAGE_TARGET_BYTES),
    };
    this.#send(peer, { state });
  }

  #encodeSnapshot(): void {
    if (this.#isEncodingSnapshot) return;
    this.#isEncodingSnapshot = true;
    this.#encodedSnapshot = null;
    const { index, parts } = this.#options.encode();
    joinAndHash(this.#options.digest, parts, (hashed) => {
      this.#isEncodingSnapshot = false;
      this.#encodedSnapshot = { index, ...hashed };
    });
  }

  #send(peer: string, update: Pick<dwcp.IRaftFollowed, 'founders' | 'entries' | 'state'>): void {
    const { group, send, status, leader } = this.#options;
    const path = replicaActorPath(group);
    const { term, commitIndex: commit } = status();
    const raftFollowed = { group, leader: leader() ?? '', term, commit, ...update };
    send(peer, { from: path, to: path, raftFollowed });
  }

  #forgetSilentFollowers(nowUs: number): void {
    for (const [peer, { lastContactUs }] of this.#followers) {
      if (nowUs - lastContactUs > FOLLOWER_EXPIRY_US) this.#followers.delete(peer);
    }
  }
}
