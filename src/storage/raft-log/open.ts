/** Opens a replica's log, or creates it. See `recovery.ts` for which logs are refused. */
import type { Disk } from '../../ports/disk.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { OpenedRaftLog, RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import type { Restored } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { createDurably } from './durable-file.ts';
import { DurableRaftLog } from './durable-raft-log.ts';
import { VOTE_FILE } from './names.ts';
import { defaultRaftLogOptions, type RaftLogOptions } from './options.ts';
import { type RecoveredLog, recoverLog } from './recovery.ts';
import { SegmentWriter } from './segment-writer.ts';
import { SnapshotFiles } from './snapshot-files.ts';
import { runInSequence } from './steps.ts';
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
  recoverLog(disk, identity, digest, (outcome) => {
    if (!outcome.ok) return done(outcome);
    const recovered = outcome.value;
    if (recovered === null)
      return createLog(disk, identity, initialState, digest, effectiveOptions, done);
    const log = createDurableLog(disk, identity, digest, effectiveOptions, recovered);
    const opened = { log, restored: restoredStateOf(recovered) };
    log.persistRecoveredState(recovered, (ready) => done(ready.ok ? succeeded(opened) : ready));
  });
}

/**
 * Creates a new log. The file with the term and vote is written before the first segment, because
 * recovery would take a segment without that file to mean that the vote was lost.
 */
function createLog(
  disk: Disk,
  identity: RaftLogIdentity,
  initialState: Restored,
  digest: SnapshotHasher,
  options: RaftLogOptions,
  done: Completion<OpenedRaftLog>,
): void {
  const { term, vote, commit } = initialState.hardState;
  assert(initialState.entries.length === 0 && term === 0, 'a new log starts empty');
  const stored: StoredVote = { sequence: 1, term, vote, newestSegment: 0, damaged: false };
  const { snapshot } = initialState;
  const last = { index: snapshot.index, term: snapshot.term };
  const summary = { last, commit, snapshot, compacted: null, lastLostPosition: null };
  const emptySegmentEnd = { sequence: 0, offset: 0, fileBytes: 0, nextBatchSequence: 1 };
  const writer = new SegmentWriter(disk, identity, options, emptySegmentEnd);
  runInSequence(
    [
      (next) => createDurably(disk, VOTE_FILE, encodeVoteFile(identity, stored), next),
      (next) => writer.begin(summary, next),
    ],
    (outcome) => {
      if (!outcome.ok) return done(outcome);
      const recovered: RecoveredLog = {
        vote: stored,
        summary,
        entries: [],
        end: writer.end,
        lastBatch: null,
        segments: [{ sequence: writer.sequence, lastIndex: snapshot.index }],
        isTailDamaged: false,
        partialSnapshot: null,
      };
      const log = createDurableLog(disk, identity, digest, options, recovered);
      done(succeeded({ log, restored: restoredStateOf(recovered) }));
    },
  );
}

function createDurableLog(
  disk: Disk,
  identity: RaftLogIdentity,
  digest: SnapshotHasher,
  options: RaftLogOptions,
  recovered: RecoveredLog,
): DurableRaftLog {
  const files = new SnapshotFiles(disk, identity, digest, recovered.partialSnapshot);
  return new DurableRaftLog(disk, identity, options, files, recovered);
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
