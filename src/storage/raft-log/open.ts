/** Opens a replica's log, or creates it. See `recovery.ts` for which logs are refused. */
import type { Disk } from '../../ports/disk.ts';
import type { SnapshotDigest } from '../../protocols/consensus/application.ts';
import type { OpenedRaftLog, RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import type { Restored } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { createDurably } from './durable-file.ts';
import { DurableRaftLog } from './durable-raft-log.ts';
import { STATE_FILE } from './names.ts';
import { defaultRaftLogOptions, type RaftLogOptions } from './options.ts';
import { type RecoveredLog, recover } from './recovery.ts';
import { SegmentWriter } from './segment-writer.ts';
import { SnapshotFiles } from './snapshot-files.ts';
import { steps } from './steps.ts';
import { type StoredVote, writeVote } from './vote-file.ts';

/** Opens the replica's log. If there is none, creates one that starts from `initialState`. */
export function openRaftLog(
  disk: Disk,
  identity: RaftLogIdentity,
  initialState: Restored,
  digest: SnapshotDigest,
  done: Completion<OpenedRaftLog>,
  options: Partial<RaftLogOptions> = {},
): void {
  const chosen = { ...defaultRaftLogOptions, ...options };
  assert(/^[A-Za-z0-9._-]{1,64}$/.test(identity.group), 'a group has a short, plain name');
  recover(disk, identity, digest, (outcome) => {
    if (!outcome.ok) return done(outcome);
    const recovered = outcome.value;
    if (recovered === null) return createLog(disk, identity, initialState, digest, chosen, done);
    const log = logOf(disk, identity, digest, chosen, recovered);
    const opened = { log, restored: restoredOf(recovered) };
    log.beginBoot(recovered, (ready) => done(ready.ok ? succeeded(opened) : ready));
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
  digest: SnapshotDigest,
  options: RaftLogOptions,
  done: Completion<OpenedRaftLog>,
): void {
  const { term, vote, commit } = initialState.hardState;
  assert(initialState.entries.length === 0 && term === 0, 'a new log starts empty');
  const stored: StoredVote = { sequence: 1, term, vote, newestSegment: 0, damaged: false };
  const { snapshot } = initialState;
  const last = { index: snapshot.index, term: snapshot.term };
  const summary = { last, commit, snapshot, compacted: null, lostEnd: null };
  const before = { sequence: 0, offset: 0, fileBytes: 0, nextBatch: 1 };
  const writer = new SegmentWriter(disk, identity, options, before);
  steps(
    [
      (next) => createDurably(disk, STATE_FILE, writeVote(identity, stored), next),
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
        partial: null,
      };
      const log = logOf(disk, identity, digest, options, recovered);
      done(succeeded({ log, restored: restoredOf(recovered) }));
    },
  );
}

function logOf(
  disk: Disk,
  identity: RaftLogIdentity,
  digest: SnapshotDigest,
  options: RaftLogOptions,
  recovered: RecoveredLog,
): DurableRaftLog {
  const files = new SnapshotFiles(disk, identity, digest, recovered.partial);
  return new DurableRaftLog(disk, identity, options, files, recovered);
}

function restoredOf({ vote, summary, entries, partial }: RecoveredLog): Restored {
  const { snapshot, compacted, commit, lostEnd } = summary;
  return {
    hardState: { term: vote.term, vote: vote.vote, commit },
    snapshot,
    entries,
    compacted,
    appliedIndex: snapshot.index,
    partialSnapshot:
      partial === null
        ? null
        : { snapshot: partial.layout.snapshot, receivedBytes: partial.receivedBytes },
    damagedIndex: lostEnd?.index ?? null,
    ...(lostEnd === null ? {} : { damagedTerm: lostEnd.term }),
    voteDamaged: vote.damaged,
  };
}
