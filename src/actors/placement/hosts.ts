/** Collects the facts about each host of the cluster that planning needs. */
import type { HostRepute } from '../../ports/group/group.ts';
import type { Cluster, HostFacts, StoppedVms } from '../../protocols/placement/cluster.ts';
import type { Drains } from './drains.ts';

/** What a host has reported about itself is not used for placing VMs once it is older than this. */
const HOST_REPORT_AGE_MAX_US = 5_000_000;

export interface HostTableDependencies {
  readonly peers: () => readonly string[];
  readonly ownFacts: (nowUs: number) => HostFacts;
  readonly query: (peer: string, id: number) => void;
  readonly rules: () => Cluster['rules'];
  readonly drains: Pick<Drains, 'has' | 'vmsAtLastDrain'>;
  readonly stoppedVms: StoppedVms;
  readonly isShuttingDown: (host: string) => boolean;
  readonly ownerOf: (vm: string) => string | null;
  readonly reputes: () => readonly HostRepute[];
}

export class HostTable {
  readonly #dependencies: HostTableDependencies;
  readonly #linkedPeers = new Set<string>();
  /** The ID of the oldest query that each peer has yet to answer. */
  readonly #openQueryIdByPeer = new Map<string, number>();
  #lastQueryId = 0;
  readonly #reports = new Map<string, { readonly facts: HostFacts; readonly atUs: number }>();

  constructor(dependencies: HostTableDependencies) {
    this.#dependencies = dependencies;
  }

  onLinkUp(peer: string): void {
    this.#linkedPeers.add(peer);
  }

  onLinkDown(peer: string): void {
    this.#linkedPeers.delete(peer);
    this.#openQueryIdByPeer.delete(peer);
    this.#reports.delete(peer);
  }

  recordFacts(facts: HostFacts, queryId: number, nowUs: number): void {
    if (!this.#linkedPeers.has(facts.name)) return;
    if (queryId >= this.#lastQueryId) this.#openQueryIdByPeer.delete(facts.name);
    else this.#openQueryIdByPeer.set(facts.name, queryId + 1);
    this.#reports.set(facts.name, { facts, atUs: nowUs });
  }

  /** Asks every host again, and returns the query's ID. */
  queryHosts(): number {
    this.#lastQueryId += 1;
    for (const peer of this.#linkedPeers) {
      if (!this.#openQueryIdByPeer.has(peer)) this.#openQueryIdByPeer.set(peer, this.#lastQueryId);
      this.#dependencies.query(peer, this.#lastQueryId);
    }
    return this.#lastQueryId;
  }

  /** An answer to an earlier query does not count, because it may lack a VM that has begun to start. */
  haveAllAnswered(queryId: number): boolean {
    return [...this.#openQueryIdByPeer.values()].every((openId) => openId > queryId);
  }

  /** A host whose last report came before `sinceUs` counts as silent. */
  cluster(nowUs: number, sinceUs: number = nowUs - HOST_REPORT_AGE_MAX_US): Cluster {
    const hosts = [this.#dependencies.ownFacts(nowUs)];
    const silentHosts: string[] = [];
    for (const peer of this.#dependencies.peers()) {
      const report = this.#reports.get(peer);
      if (report === undefined || report.atUs < sinceUs) silentHosts.push(peer);
      else hosts.push(report.facts);
    }
    const byName = hosts.sort((a, b) => (a.name < b.name ? -1 : 1));
    const quarantined = this.#dependencies
      .reputes()
      .flatMap((each) => (each.isQuarantined ? each.host : []));
    const { rules, ownerOf, drains, stoppedVms } = this.#dependencies;
    const drained = byName.flatMap(({ name }) => (drains.has(name) ? name : []));
    const shuttingDown = byName.map(({ name }) => name).filter(this.#dependencies.isShuttingDown);
    const vmsAtLastDrainOf = (host: string): readonly string[] => drains.vmsAtLastDrain(host);
    return {
      hosts: byName,
      unresponsiveHosts: silentHosts,
      quarantined,
      drained,
      shuttingDown,
      vmsAtLastDrainOf,
      stoppedVms,
      rules: rules(),
      ownerOf,
    };
  }
}
