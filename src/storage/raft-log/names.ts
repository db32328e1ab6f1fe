/** The files of one log on its disk. */
import type { Snapshot } from '../../protocols/raft/data.ts';
import { DwcpError } from '../../util/errors.ts';

export const RAFT_LOG_DIRECTORY = 'raft/';
export const VOTE_FILE = 'raft/state';
/** The file that holds a snapshot while it is being received from the leader. */
export const PARTIAL_SNAPSHOT_FILE = 'raft/partial';
/**
 * The suffix of a file that is still being written and will be renamed. Recovery removes such
 * files.
 */
export const TEMPORARY_SUFFIX = '.tmp~';

const SEGMENT_FILE_PATTERN = /^raft\/(\d{12})\.log$/;
const SAFE_DIGEST_PATTERN = /^[A-Za-z0-9-]{1,128}$/;

export function segmentFile(sequence: number): string {
  return `${RAFT_LOG_DIRECTORY}${String(sequence).padStart(12, '0')}.log`;
}

export function segmentNumberOf(name: string): number | null {
  const digits = SEGMENT_FILE_PATTERN.exec(name)?.[1];
  return digits === undefined ? null : Number(digits);
}

/**
 * The file name of a snapshot. Throws `ERR_DWCP_PROTOCOL` if the digest has unsafe characters,
 * because it comes from a peer and becomes part of the name.
 */
export function snapshotFileName({ index, digest }: Snapshot): string {
  if (!SAFE_DIGEST_PATTERN.test(digest)) {
    throw new DwcpError(
      'ERR_DWCP_PROTOCOL',
      `another host sent a copy of the cluster state with a malformed checksum: ${JSON.stringify(digest.slice(0, 80))}`,
      {
        hint: 'A checksum is letters, digits and dashes, at most 128: the peer that sent it is faulty.',
      },
    );
  }
  return `${RAFT_LOG_DIRECTORY}${index}-${digest}.snapshot`;
}

export function isSnapshotFile(name: string): boolean {
  return name.endsWith('.snapshot');
}
