/** The simulator's store, synced write by write, with the damage that a test does by hand. */
import assert from 'node:assert/strict';
import { RaftStore, type StoreWrite } from '../../../sim/raft/store.ts';
import type { Restored, Snapshot } from '../../../src/protocols/raft/types.ts';

export class TestDisk extends RaftStore {
  /** Asked for and not durable. */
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

  /** A write without a token happens at once when nothing stands before it. */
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

  /** The first `survivors` writes that were under way happen to be there. */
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

  /** Synced entries from here on turn out to be unreadable. */
  damageFrom(index: number): void {
    this.tear(0);
    const { hardState, entries } = this.restored();
    // An entry that is written again drops all entries behind it.
    const last = entries.find((entry) => entry.index === index - 1) ?? assert.fail('none is left');
    this.write({ type: 'persist', token: 0, hardState, entries: [last], snapshot: null });
    this.sync(1);
  }

  /** A last write of up to so many entries is damaged: torn, or synced and flipped, nobody can say. */
  tear(count: number): void {
    const { entries, snapshot } = this.restored();
    this.#damagedIndex = (entries.at(-1) ?? snapshot).index + count;
  }
}
