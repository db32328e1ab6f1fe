/** Opens a replica's log, or creates it. See `recovery.ts` for which logs are refused. */
import type { Disk } from '../../ports/disk.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { OpenedRaftLog, RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import type { Restored } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import type { Completion } from '../../util/errors.ts';
import { runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { createDurably } from './durable-file.ts';
import { DurableRaftLog } from './durable-raft-log.ts';
import { VOTE_FILE } from './names.ts';
import { defaultRaftLogOptions, type RaftLogOptions } from './options.ts';
import { type RecoveredLog, recoverLog } from './recovery.ts';
import { SegmentWriter } from './segment-writer.ts';
import { SnapshotFiles } from './snapshot-files.ts';
import { encodeVoteFile, type StoredVote } from './vote-file.ts';

/** Opens the replica's log. If there is none, creates one that starts from `initialState`. */
export function openRaftLog(
  disk: Disk,
  identity: RaftLogIdentity,
  initialState: Restored,
  digest: SnapshotHasher,
  done: Completion<OpenedRaftLog>,
  options: Partial<RaftLogOptions> = {},
): void {
  const effectiveOptions = { ...defaultRaftLogOptions, ...options };
  assert(/^[A-Za-z0-9._-]{1,64}$/.test(identity.group), 'a group has a short, plain name');
  function* open(): Steps<OpenedRaftLog> {
    const found = yield* recoverLog(disk, identity, digest);
    const recovered = found ?? (yield* createLog(disk, identity, initialState, effectiveOptions));
    const files = new SnapshotFiles(disk, identity, digest, recovered.partialSnapshot);
    const log = new DurableRaftLog(disk, identity, effectiveOptions, files, recovered);
    if (found !== null) yield* log.persistRecoveredState(found);
    return { log, restored: restoredStateOf(recovered) };
  }
  runStepsWithoutClock(open(), done);
}

/**
 * Creates a new log. The file with the term and vote is written before the first segment, because
 * recovery would take a segment without that file to mean that the vote was lost.
 */
function* createLog(
  disk: Disk,
  identity: RaftLogIdentity,
  initialState: Restored,
  options: RaftLogOptions,
): Steps<RecoveredLog> {
  const { term, vote, commit } = initialState.hardState;
  assert(initialState.entries.length === 0 && term === 0, 'a new log starts empty');
  const stored: StoredVote = { sequence: 1, term, vote, newestSegment: 0, damaged: false };
  const { snapshot } = initialState;
  const last = { index: snapshot.index, term: snapshot.term };
  const summary = { last, commit, snapshot, compacted: null, lastLostPosition: null };
  const emptySegmentEnd = { sequence: 0, offset: 0, fileBytes: 0, nextBatchSequence: 1 };
  const writer = new SegmentWriter(disk, identity, options, emptySegmentEnd);
  yield* createDurably(disk, VOTE_FILE, encodeVoteFile(identity, stored));
  yield* writer.begin(summary);
  return {
    vote: stored,
    summary,
    entries: [],
    end: writer.end,
    lastBatch: null,
    segments: [{ sequence: writer.sequence, lastIndex: snapshot.index }],
    isTailDamaged: false,
    partialSnapshot: null,
  };
}

function restoredStateOf({ vote, summary, entries, partialSnapshot }: RecoveredLog): Restored {
  const { snapshot, compacted, commit, lastLostPosition } = summary;
  return {
    hardState: { term: vote.term, vote: vote.vote, commit },
    snapshot,
    entries,
    compacted,
    appliedIndex: snapshot.index,
    partialSnapshot:
      partialSnapshot === null
        ? null
        : {
            snapshot: partialSnapshot.layout.snapshot,
            receivedBytes: partialSnapshot.receivedBytes,
          },
    damagedIndex: lastLostPosition?.index ?? null,
    ...(lastLostPosition === null ? {} : { damagedTerm: lastLostPosition.term }),
    voteDamaged: vote.damaged,
  };
}
