/**
 * Term and vote are stored outside the log, because a damaged last batch may or may not have been
 * synced, and that doubt is unacceptable for a vote. The file holds two copies in separate blocks.
 * Both are written before one sync, so either copy alone holds every vote that was sent.
 */

import type { ReplicaId, Term } from '../../protocols/raft/data.ts';
import type { RaftLogIdentity } from '../../protocols/raft/log-storage.ts';
import { DwcpError } from '../../util/errors.ts';
import { MAGIC_VOTE, readFileHeader, writeFileHeader } from './formats/file-header.ts';

/** The vote file holds two copies of the term and vote, each in a disk block of its own. */
const VOTE_COPY_BYTES = 4096;
export const VOTE_FILE_BYTES: number = 2 * VOTE_COPY_BYTES;

export interface StoredVote {
  /** A counter that rises with every write. */
  readonly sequence: number;
  readonly term: Term;
  readonly vote: ReplicaId | null;
  /**
   * The number of the newest log segment when this was written. Recovery requires that segment or a
   * newer one, so that a deleted segment file is not mistaken for a shorter log.
   */
  readonly newestSegment: number;
  /**
   * True if the stored vote was ever lost. The replica then never votes again under this identity,
   * because it might vote twice in one term.
   */
  readonly damaged: boolean;
}

/** Encodes the vote file, which holds two identical copies of the term and vote. */
export function encodeVoteFile(
  identity: RaftLogIdentity,
  stored: StoredVote,
): Uint8Array<ArrayBuffer> {
  const copy = writeFileHeader(MAGIC_VOTE, identity, (to) => {
    to.u64(stored.sequence);
    to.u64(stored.term);
    to.u64(stored.vote ?? 0);
    to.u64(stored.newestSegment);
    to.u8(stored.damaged ? 1 : 0);
  });
  const file = new Uint8Array(VOTE_FILE_BYTES);
  file.set(copy);
  file.set(copy, VOTE_COPY_BYTES);
  return file;
}

/**
 * Decodes the vote file, and returns the newer of its intact copies, or null if both are damaged.
 * Throws if the file belongs to another replica or has another format.
 */
export function readVote(
  file: Uint8Array,
  identity: RaftLogIdentity,
  name: string,
): StoredVote | null {
  const first = readVoteCopy(file, 0, identity, name);
  const second = readVoteCopy(file, VOTE_COPY_BYTES, identity, name);
  if (first === null || second === null) return first ?? second;
  return first.sequence >= second.sequence ? first : second;
}

function readVoteCopy(
  file: Uint8Array,
  at: number,
  identity: RaftLogIdentity,
  name: string,
): StoredVote | null {
  try {
    const { body } = readFileHeader(file, at, MAGIC_VOTE, identity, name);
    const sequence = body.u64();
    const term = body.u64();
    const vote = body.u64();
    const newestSegment = body.u64();
    const damaged = body.u8();
    if (!body.isDone || damaged > 1) return null;
    return {
      sequence,
      term,
      newestSegment,
      vote: vote === 0 ? null : vote,
      damaged: damaged === 1,
    };
  } catch (error) {
    if (error instanceof DwcpError && error.code === 'ERR_DWCP_CORRUPT') return null;
    throw error;
  }
}
