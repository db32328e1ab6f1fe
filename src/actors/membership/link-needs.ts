/**
 * Computes which peers this host needs links to. Small clusters are a full mesh, so this matters
 * only in large ones.
 */
import { chooseLogSources } from '../../protocols/membership/log-sources.ts';
import { logUpstreamsOf } from '../../protocols/membership/upstreams.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { isUnfinished, type NodeView } from '../view/view.ts';
import type { PeerAddressBook } from './peer-address-book.ts';

export interface LinkNeedsDependencies {
  readonly self: string;
  readonly log: AppliedLog;
  readonly peers: PeerAddressBook;
  readonly view: NodeView;
}

/** The limit on links that a host opens for migrations, plans and shared state combined. */
const ON_DEMAND_LINKS_MAX = 256;
/** How long a link stays open after `use` requested it. Call `use` again to keep it longer. */
const LINK_USE_TTL_US = 2_000_000;

export class LinkNeeds {
  gossipNeighbours: readonly string[] = [];
  /**
   * The peers to which `use` requested a link, and when each request expires. The time is null
   * until the next call of `wanted` sets it.
   */
  readonly #useExpiryUsByPeer = new Map<string, number | null>();
  readonly #dependencies: LinkNeedsDependencies;
  #chosenLogSourceHosts: readonly string[] = [];
  /**
   * The hosts from which this host should fetch the replicated log. The list is computed on demand,
   * and reset to null when the cluster's membership changes.
   */
  #cachedLogUpstreamHosts: readonly string[] | null = null;
  #leaderLastSeenUs: number | null = null;

  constructor(dependencies: LinkNeedsDependencies) {
    this.#dependencies = dependencies;
    dependencies.log.hostListeners.push(() => {
      this.#cachedLogUpstreamHosts = null;
    });
  }

  /** This host is a voter, a learner, or a removed voter whose vote is still needed. */
  get isConsensusMember(): boolean {
    const { self, log } = this.#dependencies;
    return (
      (log.machine.hosts.get(self)?.role ?? 'none') !== 'none' || log.status?.vote === 'needed'
    );
  }

  /** This host is not a voter and knows no leader. */
  get isNonVoterWithoutLeader(): boolean {
    return !this.isConsensusMember && this.#dependencies.log.group().leader === null;
  }

  /**
   * A small cluster keeps all its links open. But if a non-voter knows no leader, the cluster may
   * have grown without its knowledge.
   */
  get mayLackLinks(): boolean {
    return this.#dependencies.peers.isLargeCluster || this.isNonVoterWithoutLeader;
  }

  /**
   * Whether the cluster uses PBFT or is switching to it. Hosts then keep all their links, because
   * no single voter is trusted to supply the log.
   */
  get #isPbftActiveOrPending(): boolean {
    const { era, passedProposal } = this.#dependencies.log.machine.eraVoting;
    return era.engine === 'pbft' || passedProposal?.engine === 'pbft';
  }

  /** Marks the link to `peer` as in use. Returns true if it was not in use before. */
  use(peer: string): boolean {
    const isNew = !this.#useExpiryUsByPeer.has(peer);
    this.#useExpiryUsByPeer.set(peer, null);
    return isNew;
  }

  maySupplyLog(peer: string): boolean {
    if (
      this.#dependencies.peers.isConfigured(peer) ||
      this.isConsensusMember ||
      this.#isPbftActiveOrPending
    )
      return true;
    const voters = this.#voters();
    return (
      voters.length === 0 || voters.includes(peer) || this.#chosenLogSourceHosts.includes(peer)
    );
  }

  /**
   * The live peers that the placement planner may migrate VMs to, those with most free memory
   * first.
   */
  placementCandidates(): readonly string[] {
    const { peers, view } = this.#dependencies;
    return peers
      .list()
      .filter(({ id }) => view.unhealthyHosts.get(id) !== 'dead')
      .map(({ id }) => ({ id, roomBytes: view.hostRecordOf(id)?.roomBytes ?? 0 }))
      .sort((a, b) => b.roomBytes - a.roomBytes)
      .slice(0, ON_DEMAND_LINKS_MAX)
      .map(({ id }) => id);
  }

  wanted(nowUs: number, isDown: (peer: string) => boolean): ReadonlySet<string> {
    const { self, peers: peerAddressBook } = this.#dependencies;
    const peers = peerAddressBook.list().map(({ id }) => id);
    if (this.#leaderLastSeenUs === null || !this.isNonVoterWithoutLeader)
      this.#leaderLastSeenUs = nowUs;
    const leaderlessUs = nowUs - this.#leaderLastSeenUs;
    const voters = this.#voters();
    this.#chosenLogSourceHosts = this.isConsensusMember
      ? voters
      : chooseLogSources({
          self,
          voters,
          upstreams: this.#logUpstreamHosts(voters),
          peers,
          isDown,
          leaderlessUs,
        });
    for (const [peer, untilUs] of this.#useExpiryUsByPeer) {
      if (untilUs === null) this.#useExpiryUsByPeer.set(peer, nowUs + LINK_USE_TTL_US);
      else if (nowUs >= untilUs) this.#useExpiryUsByPeer.delete(peer);
    }
    const peersInUse = [
      ...new Set([...this.#migrationPeers(), ...this.#useExpiryUsByPeer.keys()]),
    ].slice(0, ON_DEMAND_LINKS_MAX);
    const needed = new Set([
      ...this.gossipNeighbours,
      ...this.#chosenLogSourceHosts,
      ...peersInUse,
    ]);
    return new Set(
      peers.filter(
        (peer) =>
          !peerAddressBook.isLargeCluster ||
          this.#isPbftActiveOrPending ||
          peerAddressBook.isConfigured(peer) ||
          needed.has(peer),
      ),
    );
  }

  #logUpstreamHosts(voters: readonly string[]): readonly string[] {
    const { self, log, peers } = this.#dependencies;
    if (this.#cachedLogUpstreamHosts !== null) return this.#cachedLogUpstreamHosts;
    const nonVoters = log.machine.hosts
      .list()
      .filter(({ role }) => role === 'none')
      .sort((a, b) => a.number - b.number)
      .map(({ host }) => host);
    this.#cachedLogUpstreamHosts = logUpstreamsOf(self, {
      voters,
      nonVoters,
      fanOutMax: peers.meshHostsMax,
    });
    return this.#cachedLogUpstreamHosts;
  }

  /**
   * The hosts that vote or are becoming voters. Just after a restart, the log may list only the
   * initial voters, so the voters stored in the address book are used until it catches up.
   */
  #voters(): readonly string[] {
    const { log, peers } = this.#dependencies;
    const { hosts } = log.machine;
    const storedVoters = hosts.isInInitialState ? peers.consensusMembers() : [];
    if (storedVoters.length > 0) return storedVoters;
    const consensusMembers = hosts
      .list()
      .flatMap(({ host, role }) => (role === 'none' ? [] : [host]));
    return [
      ...consensusMembers,
      ...(log.status?.voters ?? []).filter((host) => hosts.wasDismissed(host)),
    ];
  }

  /**
   * The peers that this host has unfinished migrations with. Running migrations come before queued
   * ones, so that the limit on links cuts off the queued ones first.
   */
  #migrationPeers(): readonly string[] {
    return [...this.#dependencies.view.migrations.values()]
      .filter(isUnfinished)
      .sort((a, b) => Number(a.isWaiting === true) - Number(b.isWaiting === true))
      .map(({ side, from, to }) => (side === 'source' ? to : from));
  }
}
