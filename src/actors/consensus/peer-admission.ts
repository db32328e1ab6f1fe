/**
 * Decides which peers this host may link with, and whether it may vote. This is not a real actor,
 * because a link needs the decision synchronously, before it delivers the peer's first message.
 */

import type { Clock, Timer } from '../../ports/clock.ts';
import { LATEST_FORMAT } from '../../protocols/ownership/formats.ts';
import {
  areDifferentClusters,
  areSiblingClusters,
  type ClusterIntroduction,
  type IntroducedHost,
  isStartOnOtherDirectory,
  isSuccessorCluster,
  type KnownAgentStart,
  knownStartOf,
  updateIntroduction,
} from '../../protocols/ownership/introduction.ts';
import { absentHosts, recoveryRecordOf } from '../../protocols/ownership/recovery-record.ts';
import { directoryIdOf } from '../../protocols/ownership/start-nonce.ts';
import {
  decideReplicaStartVerdict,
  type OwnStartRecord,
  type PeerStartReport,
  type ReplicaIdentity,
} from '../../protocols/ownership/start-verdict.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { ActorRef, TellResult } from '../host/system.ts';
import type { LinkAdmissionGuard } from '../link/options.ts';
import type { PeerEvent } from '../router.ts';
import type { AppliedLog } from './applied-log.ts';
import {
  differentClustersError,
  hostExcludedError,
  invalidIntroductionError,
  peerInEarlierClusterError,
  separatelyRecoveredError,
  unsupportedFormatError,
} from './cluster-errors.ts';
import { decodeIntroduction, encodeIntroduction } from './cluster-wire.ts';
import type { EngineWiring } from './engine.ts';

export const INTRODUCTION_ACTOR_PATH = 'introduction';

export interface PeerAdmissionOptions extends Pick<EngineWiring, 'send'> {
  readonly host: string;
  readonly clock: Clock;
  readonly start: OwnStartRecord;
  /**
   * The cluster's identity and the voters' latest agent starts, as stored before this agent
   * restarted. They are needed at startup, when reading them from the log may lack a quorum.
   */
  readonly storedIntroduction: ClusterIntroduction;
  readonly storeIntroduction: (introduction: ClusterIntroduction) => void;
  /** This host's replica number and the voters it started with, or null if it has no replica. */
  readonly replicaIdentity: () => ReplicaIdentity | null;
  readonly onDirectoryOutdated: (startReport: PeerStartReport) => void;
  /** This host has learned before that its cluster was recovered without it. */
  readonly isExcluded?: boolean;
  /** A peer says so now. This host may go on running only `ownedVms`. */
  readonly onExcluded?: (ownedVms: readonly string[]) => void;
}

interface CheckedPeer {
  /** What the peer said about its cluster on connecting. Null if that was malformed. */
  readonly introduction: IntroducedHost | null;
  readonly refusal: DwcpError | null;
  /** The latest start of this host that the peer knows, if the peer is not refused. */
  readonly startReport: PeerStartReport | null;
}

/**
 * How many peers are remembered, which equals the maximum cluster size. Beyond it, the least
 * recently seen peer is forgotten.
 */
const REMEMBERED_PEERS_MAX = 4096;
/** Keeps the handshake small. An absent host kills any further VMs, as it was declared off. */
const EXCLUSION_LISTED_VMS_MAX = 200;
/** While a cluster forms, the voters' starts arrive one by one, and each would go to every peer. */
const INTRODUCTION_DELAY_US = 100_000;

export class PeerAdmission implements LinkAdmissionGuard, ActorRef<PeerEvent> {
  readonly path = '/gatekeeper';
  readonly incarnation = 0;
  readonly #options: PeerAdmissionOptions;
  /**
   * What each peer said about its cluster when it connected. Entries are kept after the peer
   * disconnects, because that information stays valid.
   */
  readonly #peers = new Map<string, CheckedPeer>();
  readonly #linkedPeers = new Set<string>();
  #log: AppliedLog | null = null;
  #knownIntroduction: ClusterIntroduction;
  /**
   * The current and former voters. For each, this host tells its peers about the most recent start
   * of that voter's agent process that it knows of.
   */
  #currentAndFormerVoters: readonly string[] = [];
  #era = 0;
  #mayVote = true;
  #introductionTimer: Timer | null = null;
  #wasExcludedByRecovery: boolean;

  constructor(options: PeerAdmissionOptions) {
    this.#options = options;
    this.#knownIntroduction = options.storedIntroduction;
    this.#wasExcludedByRecovery = options.isExcluded === true;
  }

  watch(log: AppliedLog): void {
    this.#log = log;
    log.entryListeners.push(() => this.#updateFromLog(log));
    log.hostListeners.push(() => this.#watchVoters(log));
    this.#watchVoters(log);
  }

  get identity(): string | null {
    return this.#knownIntroduction.identity;
  }

  get mayVote(): boolean {
    return this.#mayVote && !this.#wasExcludedByRecovery;
  }

  /** Whether the peer has connected since this agent started. */
  hasSentIntroduction(peer: string): boolean {
    return (this.#peers.get(peer)?.introduction ?? null) !== null;
  }

  /**
   * Refuses to start VMs if a peer belongs to an earlier cluster, meaning that it knows this host
   * or one of our initial voters from before our log began. Hosts that our log knows are exempt, so
   * neither a faulty member nor the hosts of a later bootstrap can block this cluster. A peer that
   * was recovered separately is no member, whatever our log says.
   */
  refusalToStartVm(): DwcpError | null {
    const { host, start } = this.#options;
    if (this.#wasExcludedByRecovery) return hostExcludedError(host);
    // Do not refuse until the log has recorded this agent's start. Before that, our copy of the log
    // may simply be behind, and no command can complete anyway.
    if (this.#log?.hasCaughtUp !== true) return null;
    const { machine } = this.#log;
    for (const [peer, { introduction, refusal }] of this.#peers) {
      if (introduction === null) continue;
      const mayBeSiblingCluster = refusal !== null && machine.eraVoting.era.engine === 'raft';
      if (mayBeSiblingCluster && areSiblingClusters(this.#ownIntroduction(), introduction))
        return separatelyRecoveredError(host, peer);
      if (machine.lastBootOf(peer) !== null || knownStartOf(this.#knownIntroduction, peer) !== null)
        continue;
      const { initialVoters } = machine.hosts;
      const sharesInitialVoter = initialVoters.some(
        (each) => knownStartOf(introduction, each) !== null,
      );
      const knewOurOtherDataDir = isStartOnOtherDirectory(
        knownStartOf(introduction, host),
        start.directoryId,
      );
      if (sharesInitialVoter && (refusal !== null || knewOurOtherDataDir))
        return peerInEarlierClusterError(peer);
    }
    return null;
  }

  introduction(peer: string): Uint8Array {
    const own = this.#ownIntroduction();
    if (!own.formerIdentities?.length || this.#isSurvivingMember(peer))
      return encodeIntroduction(own);
    const owned = this.#log?.machine.list().filter(({ owner }) => owner === peer) ?? [];
    const ownedVms = owned.slice(0, EXCLUSION_LISTED_VMS_MAX).map(({ vm }) => vm);
    return encodeIntroduction({ ...own, exclusion: { ownedVms } });
  }

  onIntroduction(peer: string, bytes: Uint8Array): void {
    const introduction = decodeIntroduction(bytes);
    this.#checkPeer(peer, introduction === null ? null : { host: peer, ...introduction });
    const [oldest] = this.#peers.keys();
    if (this.#peers.size > REMEMBERED_PEERS_MAX && oldest !== undefined) this.#peers.delete(oldest);
    this.#checkDataDirIsCurrent();
    const isUnderRaft = this.#log?.machine.eraVoting.era.engine === 'raft';
    if (
      !introduction?.exclusion ||
      !isUnderRaft ||
      !isSuccessorCluster(introduction, this.#knownIntroduction)
    )
      return;
    this.#wasExcludedByRecovery = true;
    this.#options.onExcluded?.(introduction.exclusion.ownedVms);
  }

  refusalOf(peer: string): DwcpError | null {
    // Otherwise a rejoining host could get the old cluster's state from this one.
    if (this.#wasExcludedByRecovery) return hostExcludedError(this.#options.host);
    const { introduction, refusal = null } = this.#peers.get(peer) ?? {};
    const format = this.#log?.machine.format.number ?? 0;
    const peerFormat = introduction?.format;
    const isTooOld = peerFormat !== undefined && peerFormat < format;
    return refusal ?? (isTooOld ? unsupportedFormatError(peer, format) : null);
  }

  tell(event: PeerEvent): TellResult {
    if (event.type === 'envelope')
      this.onIntroduction(event.peer, event.envelope.body ?? new Uint8Array());
    else if (event.type === 'linkDown') this.#linkedPeers.delete(event.peer);
    else {
      this.#linkedPeers.add(event.peer);
      // Tell the peer again which cluster we are in: we may have learned that since the handshake.
      this.#sendIntroduction(event.peer);
    }
    return 'accepted';
  }

  #watchVoters(log: AppliedLog): void {
    const { hosts } = log.machine;
    const consensusMembers = hosts
      .list()
      .flatMap(({ host, role }) => (role === 'none' ? [] : host));
    const formerVoters = this.#knownIntroduction.starts.map(({ host }) => host);
    this.#currentAndFormerVoters = [
      ...new Set([...hosts.initialVoters, ...consensusMembers, ...formerVoters]),
    ];
    this.#updateFromLog(log);
  }

  #updateFromLog({ machine }: AppliedLog): void {
    const era = machine.eraVoting.era.number;
    const starts: KnownAgentStart[] = [];
    for (const host of this.#currentAndFormerVoters) {
      const [boot, number] = [machine.lastBootOf(host), machine.hosts.get(host)?.number];
      if (boot === null || number === undefined) continue;
      starts.push({ host, number, era, bootCount: boot.bootCount, nonce: boot.nonce });
    }
    const before = this.#knownIntroduction;
    const { identity } = machine.upgrade;
    // A forced recovery begins a new era, and is the only way in which an identity changes.
    const hasNewClusterIdentity =
      era !== this.#era && isSuccessorCluster(this.#ownIntroduction(), before);
    this.#knownIntroduction = updateIntroduction(
      hasNewClusterIdentity ? { ...before, identity } : before,
      identity,
      starts,
    );
    if (this.#knownIntroduction !== before)
      this.#options.storeIntroduction(this.#knownIntroduction);
    // Recheck all peers when our knowledge changes, but only until we know the cluster's identity.
    // After that only identities are compared, and ours never changes.
    if (this.#knownIntroduction !== before && before.identity === null) {
      for (const [peer, { introduction }] of [...this.#peers]) this.#checkPeer(peer, introduction);
      if (identity === null) this.#introduceSoon();
      else this.#introduceToAll();
    }
    if (era !== this.#era) this.#checkDataDirIsCurrent();
    this.#era = era;
  }

  #introduceSoon(): void {
    const { clock } = this.#options;
    const atUs = clock.nowUs() + INTRODUCTION_DELAY_US;
    this.#introductionTimer ??= clock.setTimer(atUs, () => this.#introduceToAll());
  }

  #introduceToAll(): void {
    this.#introductionTimer?.cancel();
    this.#introductionTimer = null;
    for (const peer of this.#linkedPeers) this.#sendIntroduction(peer);
  }

  #sendIntroduction(peer: string): void {
    const path = INTRODUCTION_ACTOR_PATH;
    this.#options.send(peer, { from: path, to: path, body: this.introduction(peer) });
  }

  #checkPeer(peer: string, introduction: IntroducedHost | null): void {
    const refusal = this.#validateIntroduction(peer, introduction);
    const isAdmitted = introduction !== null && refusal === null;
    const start = isAdmitted ? knownStartOf(introduction, this.#options.host) : null;
    this.#peers.delete(peer);
    this.#peers.set(peer, { introduction, refusal, startReport: start && { peer, start } });
  }

  #validateIntroduction(peer: string, introduction: IntroducedHost | null): DwcpError | null {
    if (introduction === null) return invalidIntroductionError(peer);
    const own = this.#ownIntroduction();
    if (areSiblingClusters(own, introduction)) return separatelyRecoveredError(own.host, peer);
    if (isSuccessorCluster(introduction, own))
      return introduction.exclusion ? hostExcludedError(own.host) : null;
    const lastDirectoryId = directoryIdOf(this.#log?.machine.lastBootOf(peer)?.nonce ?? '');
    const isMember = lastDirectoryId === introduction.directoryId;
    if (isMember && !this.#isSurvivingMember(peer)) return hostExcludedError(peer);
    // A survivor keeps its link, over which it fetches the recovered state.
    if (isSuccessorCluster(own, introduction)) return isMember ? null : hostExcludedError(peer);
    return areDifferentClusters(own, introduction)
      ? differentClustersError(own, introduction)
      : null;
  }

  #ownIntroduction(): IntroducedHost {
    const formerIdentities =
      this.#log === null ? [] : recoveryRecordOf(this.#log.machine).formerIdentities;
    const { identity, directoryId, starts } = this.#knownIntroduction;
    const { host } = this.#options;
    return { host, identity, directoryId, starts, formerIdentities, format: LATEST_FORMAT.number };
  }

  #isSurvivingMember(peer: string): boolean {
    const machine = this.#log?.machine;
    return machine?.hosts.has(peer) === true && !absentHosts(machine).includes(peer);
  }

  #checkDataDirIsCurrent(): void {
    const { start: own, replicaIdentity, onDirectoryOutdated } = this.#options;
    const startReports = [...this.#peers.values()]
      .map(({ startReport }) => startReport)
      .filter((report) => report !== null);
    const verdict = decideReplicaStartVerdict(own, replicaIdentity(), startReports);
    this.#mayVote = verdict.type === 'vote';
    if (verdict.type === 'halt') onDirectoryOutdated(verdict.startReport);
  }
}
