/** The snapshot files: complete snapshots under their names, and at most one partial snapshot. */
import type { Disk } from '../../ports/disk.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import { hashParts } from '../../protocols/consensus/hashing.ts';
import type { Snapshot } from '../../protocols/raft/data.ts';
import type { RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import type { PersistSnapshotChunk } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, failed, succeeded } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import { createDurably, renameDurably } from './durable-file.ts';
import {
  encodeReceivedByteCount,
  type SnapshotLayout,
  writeSnapshotHeader,
} from './formats/snapshot-format.ts';
import { corruptLogError, locateErrors, withFileAndOffset } from './log-error.ts';
import { PARTIAL_SNAPSHOT_FILE, snapshotFileName, TEMPORARY_SUFFIX } from './names.ts';

/**
 * A large snapshot is written and synced in pieces, so that it does not block the log's writes for
 * long.
 */
const BYTES_PER_SYNC = 2 ** 20;

export interface PartialSnapshotFile {
  readonly layout: SnapshotLayout;
  readonly receivedBytes: number;
}

export class SnapshotFiles {
  readonly #disk: Disk;
  readonly #identity: RaftLogIdentity;
  readonly #computeDigest: SnapshotHasher;
  #partialSnapshot: {
    readonly layout: SnapshotLayout;
    writtenBytes: number;
    syncedBytes: number;
  } | null;

  constructor(
    disk: Disk,
    identity: RaftLogIdentity,
    digest: SnapshotHasher,
    partial: PartialSnapshotFile | null,
  ) {
    this.#disk = disk;
    this.#identity = identity;
    this.#computeDigest = digest;
    this.#partialSnapshot = null;
    if (partial === null) return;
    const { layout, receivedBytes } = partial;
    this.#partialSnapshot = { layout, writtenBytes: receivedBytes, syncedBytes: receivedBytes };
  }

  /** Saves this replica's own snapshot. The file gets its name once it is complete and synced. */
  *save(snapshot: Snapshot, data: Uint8Array): Steps<void> {
    assert(data.length === snapshot.sizeBytes, 'a snapshot has the size that its name says');
    const temporary = `${snapshotFileName(snapshot)}${TEMPORARY_SUFFIX}`;
    const disk = this.#disk;
    const { bytes, layout } = writeSnapshotHeader(this.#identity, snapshot);
    yield* call((done) => disk.remove(temporary, done));
    yield* call((done) => disk.writeAt(temporary, 0, bytes, done));
    for (let at = 0; at < data.length; at += BYTES_PER_SYNC) {
      const piece = data.subarray(at, at + BYTES_PER_SYNC);
      yield* call((done) => disk.writeAt(temporary, layout.dataOffset + at, piece, done));
      yield* call((done) => disk.fdatasync(temporary, done));
    }
    yield* call((done) => disk.fdatasync(temporary, done));
    yield* renameDurably(disk, temporary, snapshotFileName(snapshot));
  }

  /** Writes consecutive chunks of one snapshot, with one sync for all of them. */
  *receive(chunks: readonly PersistSnapshotChunk[]): Steps<void> {
    const disk = this.#disk;
    for (const { snapshot, offset, data } of chunks) {
      if (offset === 0) yield* this.#begin(snapshot);
      const partial = this.#partialSnapshot;
      assert(
        partial !== null && isSameSnapshot(partial.layout.snapshot, snapshot),
        'a begun snapshot',
      );
      assert(partial.writtenBytes === offset, 'chunks of a snapshot come in order');
      partial.writtenBytes += data.length;
      const { dataOffset } = partial.layout;
      yield* call((done) => disk.writeAt(PARTIAL_SNAPSHOT_FILE, dataOffset + offset, data, done));
    }
    const partial = this.#partialSnapshot;
    assert(partial !== null, 'a begun snapshot');
    const { layout, syncedBytes, writtenBytes } = partial;
    const received = encodeReceivedByteCount(layout, syncedBytes);
    yield* call((done) =>
      disk.writeAt(PARTIAL_SNAPSHOT_FILE, layout.receivedByteCountOffset, received, done),
    );
    yield* call((done) => disk.fdatasync(PARTIAL_SNAPSHOT_FILE, done));
    if (chunks.some(({ offset }) => offset === 0)) yield* call((done) => disk.syncDir(done));
    partial.syncedBytes = writtenBytes;
  }

  /**
   * Gives a fully received snapshot its final file name. An empty snapshot has no partial file to
   * rename, and is created directly.
   */
  install(snapshot: Snapshot): Steps<void> {
    const name = snapshotFileName(snapshot);
    const partial = this.#partialSnapshot;
    this.#partialSnapshot = null;
    if (partial === null || !isSameSnapshot(partial.layout.snapshot, snapshot)) {
      assert(snapshot.sizeBytes === 0, 'a snapshot is installed after it was received');
      return createDurably(this.#disk, name, writeSnapshotHeader(this.#identity, snapshot).bytes);
    }
    assert(partial.syncedBytes === snapshot.sizeBytes, 'a snapshot is installed when it is whole');
    return locateErrors(name, 0, renameDurably(this.#disk, PARTIAL_SNAPSHOT_FILE, name));
  }

  discardPartialSnapshot(snapshot: Snapshot, done: Completion<void>): void {
    const partial = this.#partialSnapshot;
    const isOtherSnapshot = partial !== null && !isSameSnapshot(partial.layout.snapshot, snapshot);
    if (!isOtherSnapshot) this.#partialSnapshot = null;
    // Keep the partial file if it belongs to another snapshot. In that case remove a file that does
    // not exist, only so that `done` is still called asynchronously.
    this.#disk.remove(
      isOtherSnapshot ? `${PARTIAL_SNAPSHOT_FILE}${TEMPORARY_SUFFIX}` : PARTIAL_SNAPSHOT_FILE,
      done,
    );
  }

  discard(snapshot: Snapshot, done: Completion<void>): void {
    this.#disk.remove(snapshotFileName(snapshot), done);
  }

  read(
    snapshot: Snapshot,
    offset: number,
    lengthBytes: number,
    done: Completion<Uint8Array>,
  ): void {
    const length = Math.min(lengthBytes, snapshot.sizeBytes - offset);
    const name = snapshot.sizeBytes === 0 ? PARTIAL_SNAPSHOT_FILE : snapshotFileName(snapshot);
    const { layout } = writeSnapshotHeader(this.#identity, snapshot);
    this.#disk.readAt(name, layout.dataOffset + offset, Math.max(0, length), (outcome) => {
      if (!outcome.ok) return done(failed(withFileAndOffset(name, offset, outcome.error)));
      if (outcome.value.length < length) {
        return done(failed(corruptLogError(name, offset, 'the snapshot is truncated or missing')));
      }
      done(outcome);
    });
  }

  verify(snapshot: Snapshot, done: Completion<boolean>): void {
    const layout = this.#partialSnapshot?.layout ?? null;
    const isPartialOfSnapshot = layout !== null && isSameSnapshot(layout.snapshot, snapshot);
    const length = isPartialOfSnapshot ? snapshot.sizeBytes : 0;
    this.#disk.readAt(PARTIAL_SNAPSHOT_FILE, layout?.dataOffset ?? 0, length, (outcome) => {
      if (!outcome.ok)
        return done(failed(withFileAndOffset(PARTIAL_SNAPSHOT_FILE, 0, outcome.error)));
      const data = outcome.value;
      hashParts(this.#computeDigest, [data], (digest) =>
        done(succeeded(data.length === snapshot.sizeBytes && digest === snapshot.digest)),
      );
    });
  }

  /** Starts a new partial file, so that bytes of an earlier attempt cannot be taken as received. */
  *#begin(snapshot: Snapshot): Steps<void> {
    const { bytes, layout } = writeSnapshotHeader(this.#identity, snapshot);
    this.#partialSnapshot = { layout, writtenBytes: 0, syncedBytes: 0 };
    yield* call((done) => this.#disk.remove(PARTIAL_SNAPSHOT_FILE, done));
    yield* call((done) => this.#disk.writeAt(PARTIAL_SNAPSHOT_FILE, 0, bytes, done));
  }
}

function isSameSnapshot(one: Snapshot, other: Snapshot): boolean {
  return one.index === other.index && one.digest === other.digest;
}
