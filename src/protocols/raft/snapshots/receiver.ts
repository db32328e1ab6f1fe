/**
 * The follower's side of a snapshot transfer. Chunks are accepted only at the current end, so
 * duplicated or reordered ones are ignored, and replies count only durable bytes. A transfer
 * resumes after a lost link, a restart or a leader change, as long as (index, digest) stays the
 * same.
 */

import type { ReplicaId, Snapshot, SnapshotChunk, SnapshotOffer } from '../data.ts';
import { clearLostTailIfCovered } from '../lost-tail.ts';
import { advanceFollowerCommit } from '../replication/commit.ts';
import { recordLeaderContact } from '../replication/follower.ts';
import type { PartialSnapshot, ReplicaState } from '../state.ts';
import { replaceSnapshot } from './pins.ts';
import { SnapshotSchedule } from './schedule.ts';

export function onSnapshotOffer(state: ReplicaState, message: SnapshotOffer): void {
  recordLeaderContact(state, message.from);
  const { snapshot, from, round } = message;
  if (logCoversSnapshot(state, snapshot))
    return replySnapshotInstalled(state, from, snapshot, round);
  const partial =
    matchingPartialSnapshot(state, snapshot) ?? beginReceiving(state, snapshot, round);
  sendSnapshotReply(state, from, partial.snapshot, round, partial.bytesIssuedToDisk);
}

export function onSnapshotChunk(state: ReplicaState, message: SnapshotChunk): void {
  recordLeaderContact(state, message.from);
  const { snapshot, from, round, offset, data } = message;
  if (logCoversSnapshot(state, snapshot))
    return replySnapshotInstalled(state, from, snapshot, round);
  const partial = matchingPartialSnapshot(state, snapshot);
  if (partial === null) return sendSnapshotReply(state, from, snapshot, round, 0);
  const isNextChunk = partial.phase === 'receiving' && offset === partial.bytesIssuedToDisk;
  if (isNextChunk && data.length > 0 && offset + data.length <= snapshot.sizeBytes) {
    partial.bytesIssuedToDisk += data.length;
    const isComplete = partial.bytesIssuedToDisk === snapshot.sizeBytes;
    state.disk.writeChunk(partial.snapshot, offset, data, state.nowUs, isComplete);
  }
  sendSnapshotReply(state, from, snapshot, round, partial.bytesIssuedToDisk);
}

/** Whether our log or snapshot already covers this snapshot. */
function logCoversSnapshot(state: ReplicaState, snapshot: Snapshot): boolean {
  return snapshot.index <= state.commit || state.log.matches(snapshot.index, snapshot.term);
}

function replySnapshotInstalled(
  state: ReplicaState,
  to: ReplicaId,
  snapshot: Snapshot,
  round: number,
): void {
  sendSnapshotReply(state, to, snapshot, round, snapshot.sizeBytes, { installed: true });
  advanceFollowerCommit(state, snapshot.index);
  const { partialSnapshot } = state;
  const isPartialObsolete =
    partialSnapshot !== null && partialSnapshot.snapshot.index <= state.commit;
  if (isPartialObsolete && partialSnapshot.phase === 'receiving') discardPartialSnapshot(state);
}

function sendSnapshotReply(
  state: ReplicaState,
  to: ReplicaId,
  { index, digest }: Snapshot,
  round: number,
  receivedBytes: number,
  { installed } = { installed: false },
): void {
  const { term, id: from } = state;
  state.send(
    { type: 'snapshotReply', from, to, term, round, index, digest, receivedBytes, installed },
    'all',
  );
}

function matchingPartialSnapshot(
  state: ReplicaState,
  { index, digest }: Snapshot,
): PartialSnapshot | null {
  const { partialSnapshot } = state;
  if (partialSnapshot === null) return null;
  return partialSnapshot.snapshot.index === index && partialSnapshot.snapshot.digest === digest
    ? partialSnapshot
    : null;
}

function beginReceiving(state: ReplicaState, snapshot: Snapshot, round: number): PartialSnapshot {
  const previous = state.partialSnapshot;
  // A delayed offer from the same leader must not discard a newer, partly received snapshot.
  // An offer from a later round is not delayed: the leader has gone back to an older snapshot.
  const isDelayedOffer =
    previous !== null &&
    previous.term === state.term &&
    previous.snapshot.index > snapshot.index &&
    round <= previous.round;
  if (previous !== null && (isDelayedOffer || previous.phase === 'installing')) return previous;
  discardPartialSnapshot(state);
  const partial: PartialSnapshot = {
    snapshot,
    term: state.term,
    round,
    bytesIssuedToDisk: 0,
    phase: 'receiving',
  };
  state.partialSnapshot = partial;
  if (snapshot.sizeBytes === 0) onSnapshotWritten(state, snapshot);
  return partial;
}

function discardPartialSnapshot(state: ReplicaState): void {
  if (state.partialSnapshot === null) return;
  state.emit({ type: 'discardSnapshot', snapshot: state.partialSnapshot.snapshot, received: true });
  state.partialSnapshot = null;
}

/** The last byte is durable, so verify the snapshot's digest. */
export function onSnapshotWritten(state: ReplicaState, snapshot: Snapshot): void {
  const partial = matchingPartialSnapshot(state, snapshot);
  if (partial === null || partial.phase !== 'receiving') return;
  // This write belongs to an earlier attempt, and the transfer has restarted since.
  if (partial.bytesIssuedToDisk < snapshot.sizeBytes) return;
  partial.phase = 'verifying';
  state.emit({ type: 'verifySnapshot', snapshot: partial.snapshot });
}

export function onSnapshotVerified(state: ReplicaState, digest: string, ok: boolean): void {
  const { partialSnapshot } = state;
  if (
    partialSnapshot === null ||
    partialSnapshot.snapshot.digest !== digest ||
    partialSnapshot.phase !== 'verifying'
  ) {
    return;
  }
  const { snapshot } = partialSnapshot;
  // Discard data that does not match its digest. The next offer starts from offset 0.
  if (!ok || logCoversSnapshot(state, snapshot)) return discardPartialSnapshot(state);
  partialSnapshot.phase = 'installing';
  state.log.reset(snapshot);
  state.disk.queueSnapshotInstall(snapshot);
  state.configurations.reset(snapshot.index, snapshot.configuration);
  state.emitConfigurationChanged();
  state.commit = snapshot.index;
}

/** The snapshot has durably replaced the log, so restore the state machine from it. */
export function onSnapshotInstalled(state: ReplicaState, snapshot: Snapshot): void {
  state.partialSnapshot = null;
  clearLostTailIfCovered(state, snapshot);
  replaceSnapshot(state, snapshot);
  state.lastApplyingIndex = snapshot.index;
  state.snapshotSchedule = new SnapshotSchedule(state.limits);
  state.emit({ type: 'restore', snapshot });
}
