/** The simulator's Raft store, synced one write at a time, with methods for a test to damage it. */
import assert from 'node:assert/strict';
import { RaftStore, type StoreWrite } from '../../../sim/raft/store.ts';
import type { Snapshot } from '../../../src/protocols/raft/data.ts';
import type { Restored } from '../../../src/protocols/raft/types.ts';

export class TestDisk extends RaftStore {
  /** Writes that were requested but are not durable yet. */
  readonly queue: StoreWrite[] = [];
  readonly #taken: Snapshot[] = [];
  #damagedIndex: number | null = null;

  /** The snapshots that this host took and still has. */
  get files(): readonly Snapshot[] {
    return this.#taken.filter((snapshot) => this.read(snapshot) !== null);
  }

  get receivedBytes(): number {
    return this.restored().partialSnapshot?.receivedBytes ?? 0;
  }

  override keep(snapshot: Snapshot, data: Uint8Array): void {
    this.#taken.push(snapshot);
    super.keep(snapshot, data);
  }

  override restored(): Restored {
    return { ...super.restored(), damagedIndex: this.#damagedIndex };
  }

  /** Queues a write without a token. It happens at once if the queue was empty. */
  later(write: StoreWrite): void {
    if (this.queue.push(write) === 1) this.syncNext();
  }

  /** The oldest write with a token becomes durable, and the writes before it. */
  syncNext(): number | null {
    const write = this.queue.shift();
    if (write === undefined) return null;
    this.write(write);
    return this.sync(1) ?? this.syncNext();
  }

  /** Simulates a power loss in which only the first `survivors` pending writes reach the disk. */
  losePower(survivors: number): void {
    for (let count = 0; count < survivors; count += 1) this.syncNext();
    this.queue.length = 0;
  }

  corruptReceived(): void {
    const { snapshot } = this.restored().partialSnapshot ?? assert.fail('nothing was received');
    const bytes = this.received(snapshot) ?? assert.fail();
    bytes[0] = 255 - (bytes[0] ?? 0);
  }

  corruptFiles(): void {
    for (const file of this.files) {
      super.keep(file, this.read(file)?.map((byte) => 255 - byte) ?? assert.fail());
    }
  }

  /** Makes the synced entries from `index` on unreadable. */
  damageFrom(index: number): void {
    this.tear(0);
    const { hardState, entries } = this.restored();
    // Rewriting an entry drops all entries after it.
    const last = entries.find((entry) => entry.index === index - 1) ?? assert.fail('none is left');
    this.write({ type: 'persist', token: 0, hardState, entries: [last], snapshot: null });
    this.sync(1);
  }

  /**
   * Marks a last write of up to `count` entries as damaged. The replica cannot tell whether it was
   * torn or corrupted after the sync.
   */
  tear(count: number): void {
    const { entries, snapshot } = this.restored();
    this.#damagedIndex = (entries.at(-1) ?? snapshot).index + count;
  }
}
