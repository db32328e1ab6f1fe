/** A snapshot that a non-voting follower is receiving. */
import type { SnapshotHasher } from '../../../protocols/consensus/application.ts';
import { type HashedData, hashParts } from '../../../protocols/consensus/hashing.ts';
import type { Snapshot } from '../../../protocols/raft/data.ts';
import type { ActorContext } from '../../host/system.ts';
import type { ReplicaMessage } from '../messages.ts';

export class SnapshotDownload {
  readonly snapshot: Snapshot;
  readonly #data: Uint8Array;
  receivedBytes = 0;
  hashedData: HashedData | null = null;
  #isHashing = false;

  constructor(snapshot: Snapshot) {
    this.snapshot = snapshot;
    this.#data = new Uint8Array(snapshot.sizeBytes);
  }

  get isComplete(): boolean {
    return this.receivedBytes === this.#data.length;
  }

  /** Returns false unless the chunk is the next one. */
  add(offset: number, chunk: Uint8Array): boolean {
    if (offset !== this.receivedBytes || this.#isHashing) return false;
    this.#data.set(chunk, offset);
    this.receivedBytes += chunk.length;
    return true;
  }

  /** Sets `hashedData`: at once for a small snapshot, and otherwise before it sends `resume`. */
  hash(digest: SnapshotHasher, context: ActorContext<ReplicaMessage>): void {
    let resume = (): unknown => null;
    this.#isHashing = true;
    hashParts(digest, [this.#data], (sum) => {
      this.hashedData = { data: this.#data, digest: sum };
      resume();
    });
    // If the mailbox is full, the follower's next tick finds the result.
    resume = () => context.self.tell({ type: 'resume' });
  }
}
