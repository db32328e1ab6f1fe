/**
 * On every link, a host first sends an introduction: its cluster's identity, and the latest start
 * of each voter according to its log. From the two introductions, each end decides independently
 * whether both hosts belong to the same cluster.
 *
 * A cluster has no identity until all its hosts have started, and a lagging host may not know it
 * yet. The ids of the voters' data directories then tell two clusters apart: a second bootstrap
 * needs a wiped directory, which gets a new id.
 */
import { directoryIdOf } from './start-nonce.ts';

export interface KnownAgentStart {
  readonly host: string;
  /**
   * The host's replica number. Within the log numbered `era`, it identifies one data directory,
   * because a host that leaves and rejoins gets a new replica number.
   */
  readonly number: number;
  readonly era: number;
  readonly bootCount: number;
  readonly nonce: string;
}

export interface ClusterIntroduction {
  readonly identity: string | null;
  readonly directoryId: string;
  /**
   * The latest known agent start of each voter. Former voters stay in the list, because a removed
   * initial voter could still bootstrap a second cluster, which must be detected.
   */
  readonly starts: readonly KnownAgentStart[];
  /** The identities that the cluster had before its forced recoveries. */
  readonly formerIdentities?: readonly string[];
  /** Set if the receiver was absent from such a recovery. It lists the VMs that it still owns. */
  readonly exclusion?: { readonly ownedVms: readonly string[] };
  /** The highest data format that the sender supports. Absent up to format 3. */
  readonly format?: number;
}

export interface IntroducedHost extends ClusterIntroduction {
  readonly host: string;
}

/** The most voters whose latest start is remembered. No real cluster comes near this number. */
export const KNOWN_STARTS_MAX = 128;

/**
 * Updates what this host tells its peers (`known`) with the cluster identity and agent starts from
 * the log. Returns the same object if nothing is new, as while a restarted host replays old
 * entries.
 */
export function updateIntroduction(
  known: ClusterIntroduction,
  identity: string | null,
  starts: readonly KnownAgentStart[],
): ClusterIntroduction {
  const newerStarts = starts.filter((start) =>
    isNewerStart(start, knownStartOf(known, start.host)),
  );
  if (newerStarts.length === 0 && (identity === null || known.identity !== null)) return known;
  const retainedStarts = known.starts.filter(
    ({ host }) => !newerStarts.some((start) => start.host === host),
  );
  return {
    identity: known.identity ?? identity,
    directoryId: known.directoryId,
    starts: [...retainedStarts, ...newerStarts].slice(-KNOWN_STARTS_MAX),
  };
}

/** Whether the cluster of `later` came out of that of `earlier`, by forced recoveries. */
export function isSuccessorCluster(
  later: ClusterIntroduction,
  earlier: ClusterIntroduction,
): boolean {
  return later.formerIdentities?.includes(earlier.identity ?? '') === true;
}

/** Whether two clusters came out of one, by separate forced recoveries. Both then have its VMs. */
export function areSiblingClusters(a: ClusterIntroduction, b: ClusterIntroduction): boolean {
  if (a.identity === b.identity || isSuccessorCluster(a, b) || isSuccessorCluster(b, a))
    return false;
  return a.formerIdentities?.some((former) => b.formerIdentities?.includes(former)) === true;
}

export function knownStartOf(
  { starts }: ClusterIntroduction,
  host: string,
): KnownAgentStart | null {
  return starts.find((start) => start.host === host) ?? null;
}

/**
 * Whether two hosts provably belong to different clusters. The order of the arguments does not
 * matter. False for a host that is merely lagging, or whose log is still empty.
 */
export function areDifferentClusters(a: IntroducedHost, b: IntroducedHost): boolean {
  if (a.identity !== null && b.identity !== null) return a.identity !== b.identity;
  if (isInOtherCluster(a, b) || isInOtherCluster(b, a)) return true;
  return a.starts.some((start) => {
    const other = knownStartOf(b, start.host);
    const isSameReplicaIdentity = other?.number === start.number && other.era === start.era;
    return isSameReplicaIdentity && isStartOnOtherDirectory(other, directoryIdOf(start.nonce));
  });
}

/**
 * Whether `host` belongs to a different cluster than `hostWithLongerLog`, which knows its cluster's
 * identity while `host` may not. In the same cluster, `hostWithLongerLog` would have the longer log
 * and so would know the data directory that `host` uses. If it knows another directory, the two
 * logs differ.
 */
function isInOtherCluster(host: IntroducedHost, hostWithLongerLog: ClusterIntroduction): boolean {
  const isDirectoryIdInLog =
    directoryIdOf(knownStartOf(host, host.host)?.nonce ?? '') === host.directoryId;
  const known = knownStartOf(hostWithLongerLog, host.host);
  return (
    hostWithLongerLog.identity !== null &&
    isDirectoryIdInLog &&
    isStartOnOtherDirectory(known, host.directoryId)
  );
}

/**
 * Whether an agent start happened on a data directory other than `directoryId`. False if either id
 * is unknown, as for a start recorded before data format 3.
 */
export function isStartOnOtherDirectory(
  start: KnownAgentStart | null,
  directoryId: string | null,
): boolean {
  const known = directoryIdOf(start?.nonce ?? '');
  return known !== null && directoryId !== null && known !== directoryId;
}

function isNewerStart(start: KnownAgentStart, known: KnownAgentStart | null): boolean {
  if (known === null) return true;
  const order =
    start.era - known.era || start.number - known.number || start.bootCount - known.bootCount;
  return order > 0;
}
