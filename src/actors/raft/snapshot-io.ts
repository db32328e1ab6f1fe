/**
 * Saves, loads, reads and verifies a replica's stored snapshots. Each result comes back to the
 * replica as a message.
 */

import { type HashedData, hashParts, joinAndHash } from '../../protocols/consensus/hashing.ts';
import type { Snapshot } from '../../protocols/raft/data.ts';
import type { RaftLog } from '../../protocols/raft/log-storage.ts';
import type { Effect } from '../../protocols/raft/types.ts';
import { succeeded } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';
import type { SnapshotMetadata } from './machine.ts';
import type { ReplicaMessage } from './messages.ts';
import type { ReplicaOptions } from './options.ts';

type SnapshotStore = Pick<ReplicaOptions, 'log' | 'digest'>;

export function saveSnapshot(
  store: SnapshotStore,
  metadata: SnapshotMetadata,
  parts: readonly Uint8Array[],
  context: ActorContext<ReplicaMessage>,
): void {
  const { index } = metadata;
  const done = context.completion<Pick<Snapshot, 'sizeBytes' | 'digest'>>((outcome) => ({
    type: 'input',
    input: outcome.ok
      ? { type: 'snapshotTaken', index, ...outcome.value }
      : { type: 'snapshotFailed', index },
  }));
  joinAndHash(store.digest, parts, ({ data, digest }) => {
    const snapshotInfo = { sizeBytes: data.length, digest };
    store.log.log.saveSnapshot({ ...metadata, ...snapshotInfo }, data, (saved) =>
      done(saved.ok ? succeeded(snapshotInfo) : saved),
    );
  });
}

export function loadSnapshot(
  store: SnapshotStore,
  snapshot: Snapshot,
  context: ActorContext<ReplicaMessage>,
): void {
  const done = context.completion<HashedData>((outcome) => ({ type: 'loaded', snapshot, outcome }));
  store.log.log.readSnapshot(snapshot, 0, snapshot.sizeBytes, (read) => {
    if (!read.ok) return done(read);
    const data = read.value;
    hashParts(store.digest, [data], (digest) => done(succeeded({ data, digest })));
  });
}

export function readOrVerifySnapshot(
  log: RaftLog,
  effect: Extract<Effect, { type: 'readSnapshot' | 'verifySnapshot' }>,
  context: ActorContext<ReplicaMessage>,
): void {
  const { snapshot } = effect;
  const { index, digest } = snapshot;
  if (effect.type === 'verifySnapshot') {
    const done = context.completion<boolean>((outcome) => ({
      type: 'input',
      input: { type: 'snapshotVerified', digest, ok: outcome.ok && outcome.value },
    }));
    return log.verifySnapshot(snapshot, done);
  }
  const { to, offset, lengthBytes } = effect;
  const done = context.completion<Uint8Array>((outcome) => ({
    type: 'input',
    input: {
      type: 'snapshotRead',
      to,
      index,
      digest,
      offset,
      data: outcome.ok ? outcome.value : null,
    },
  }));
  log.readSnapshot(snapshot, offset, lengthBytes, done);
}
