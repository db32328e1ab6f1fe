/**
 * Decides whether a starting voter may vote, from what its peers know of its earlier starts. A
 * voter whose data directory was wiped or restored from a backup has forgotten votes and entries
 * that others rely on. The log rejects such a start too, but that takes a quorum, in which this
 * voter might already have voted.
 *
 * Each peer reports what it knows during the link handshake, before any vote can cross that link.
 * So the check adds no waiting, and cannot block a bootstrap or a full cluster restart.
 */
import type { EngineName } from '../../ports/ownership/types.ts';
import { weakQuorumOf } from '../consensus/quorum.ts';
import { isStartOnOtherDirectory, type KnownAgentStart } from './introduction.ts';
import { directoryIdOf } from './start-nonce.ts';

export interface PastAgentStart {
  readonly bootCount: number;
  readonly nonce: string;
}

export interface OwnStartRecord {
  readonly directoryId: string;
  readonly bootCount: number;
  /** The most recent starts on this data directory, including the current one. */
  readonly history: readonly PastAgentStart[];
}

/**
 * This host's identity as a voter: its replica number, and the log and voter set it is valid for.
 */
export interface ReplicaIdentity {
  readonly number: number;
  readonly era: number;
  readonly engine: EngineName;
  readonly voters: readonly string[];
}

/** A peer's report of the latest agent start of this host that it knows about. */
export interface PeerStartReport {
  readonly peer: string;
  readonly start: KnownAgentStart;
}

export type ReplicaStartVerdict =
  | { readonly type: 'vote' }
  /**
   * Keep running, but do not vote. The data directory is outdated, but the cluster has since moved
   * to a new log, in which this host may have a new replica number or no vote.
   */
  | { readonly type: 'abstain' }
  | { readonly type: 'halt'; readonly startReport: PeerStartReport };

export function decideReplicaStartVerdict(
  ownStart: OwnStartRecord,
  replicaIdentity: ReplicaIdentity | null,
  startReports: readonly PeerStartReport[],
): ReplicaStartVerdict {
  if (replicaIdentity === null) return { type: 'vote' };
  // Collect the peers that know of an agent start which this data directory has forgotten. Ignore
  // other replica numbers and older logs: they may refer to an earlier host of this name.
  const conflictingReports = startReports.filter(
    (startReport) =>
      startReport.start.number === replicaIdentity.number &&
      startReport.start.era >= replicaIdentity.era &&
      isStartMissingFromDisk(startReport.start, ownStart) &&
      (replicaIdentity.engine === 'raft' ||
        isReportTrustedUnderPbft(startReport, ownStart, replicaIdentity)),
  );
  const reportsNeeded =
    replicaIdentity.engine === 'raft' ? 1 : weakQuorumOf(replicaIdentity.voters.length);
  if (conflictingReports.length < reportsNeeded) return { type: 'vote' };
  const startReport = conflictingReports.find(({ start }) => start.era === replicaIdentity.era);
  return startReport === undefined ||
    conflictingReports.some(({ start }) => start.era > replicaIdentity.era)
    ? { type: 'abstain' }
    : { type: 'halt', startReport };
}

/**
 * Whether a peer knows of an agent start that this data directory has no record of. Boot counts
 * alone are not enough, because a restored backup that is started often enough catches up with the
 * count in the log. So each start's random nonce is compared too.
 */
function isStartMissingFromDisk(start: KnownAgentStart, ownStart: OwnStartRecord): boolean {
  if (start.bootCount > ownStart.bootCount || isStartOnOtherDirectory(start, ownStart.directoryId))
    return true;
  return ownStart.history.some(
    ({ bootCount, nonce }) => bootCount === start.bootCount && nonce !== start.nonce,
  );
}

/**
 * Whether a peer's report can halt this host under PBFT. It must come from a voter and concern this
 * same data directory. A wiped directory has a new key, so its votes do not count anyway, and the
 * host must keep running so that the voters can accept the new key.
 */
function isReportTrustedUnderPbft(
  { peer, start }: PeerStartReport,
  ownStart: OwnStartRecord,
  replicaIdentity: ReplicaIdentity,
): boolean {
  return (
    replicaIdentity.voters.includes(peer) && directoryIdOf(start.nonce) === ownStart.directoryId
  );
}
