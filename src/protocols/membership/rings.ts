/**
 * The gossip topology. Hosts are placed on four hash rings by name, so all hosts compute the same
 * topology without communicating. On the first ring a host probes its three predecessors and three
 * successors, which also serve as helpers for indirect probes. On each other ring it has one
 * neighbour on either side, so gossip crosses the cluster in a few hops. A host thus has about
 * twelve neighbours at any cluster size, and a join or a leave affects few hosts.
 */
import { nameHash } from './name-hash.ts';

const PROBED_HOSTS_PER_SIDE = 3;
const SHORTCUT_RING_SALTS = [1, 2, 3] as const;

interface Ring {
  readonly orderedHosts: readonly string[];
  readonly indexByHost: ReadonlyMap<string, number>;
}

export class GossipRings {
  readonly hosts: ReadonlySet<string>;
  readonly #primaryRing: Ring;
  readonly #shortcutRings: readonly Ring[];

  constructor(hosts: Iterable<string>) {
    this.hosts = new Set(hosts);
    this.#primaryRing = buildRing(this.hosts, 0);
    this.#shortcutRings = SHORTCUT_RING_SALTS.map((salt) => buildRing(this.hosts, salt));
  }

  /**
   * The hosts that `host` probes. Dead hosts don't count towards the three per side, but are
   * included because they may come back.
   */
  probeTargetsOf(host: string, isDead: (host: string) => boolean): readonly string[] {
    return [...new Set(nearestOnRing(this.#primaryRing, host, PROBED_HOSTS_PER_SIDE, isDead))];
  }

  /** All neighbours of `host`, including those that it probes. */
  neighboursOf(host: string, isDead: (host: string) => boolean): readonly string[] {
    const shortcutNeighbours = this.#shortcutRings.flatMap((ring) =>
      nearestOnRing(ring, host, 1, isDead),
    );
    return [...new Set([...this.probeTargetsOf(host, isDead), ...shortcutNeighbours])];
  }
}

function buildRing(hosts: ReadonlySet<string>, salt: number): Ring {
  const hashedHosts = [...hosts].map((host) => ({ host, at: nameHash(host, salt) }));
  hashedHosts.sort((a, b) => a.at - b.at || (a.host < b.host ? -1 : 1));
  const order = hashedHosts.map(({ host }) => host);
  return { orderedHosts: order, indexByHost: new Map(order.map((host, at) => [host, at])) };
}

function nearestOnRing(
  { orderedHosts, indexByHost }: Ring,
  host: string,
  hostsPerSide: number,
  isDead: (host: string) => boolean,
): readonly string[] {
  const start = indexByHost.get(host);
  if (start === undefined) return [];
  const nearestHosts: string[] = [];
  for (const direction of [1, -1]) {
    let liveCount = 0;
    for (let step = 1; step < orderedHosts.length && liveCount < hostsPerSide; step += 1) {
      const other = orderedHosts[
        (start + direction * step + orderedHosts.length * step) % orderedHosts.length
      ] as string;
      const isOtherDead = isDead(other);
      if (!isOtherDead) liveCount += 1;
      // Of a long run of dead hosts, probing the first few is enough to notice when they return.
      if (!isOtherDead || step <= hostsPerSide) nearestHosts.push(other);
    }
  }
  return nearestHosts.filter((other) => other !== host);
}
