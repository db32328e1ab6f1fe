/**
 * The gossip topology. Hosts are placed on four hash rings by name, so all hosts compute the same
 * topology without communicating. On the first ring a host probes its three predecessors and three
 * successors, which also serve as helpers for indirect probes. On each other ring it has one
 * neighbour on either side, so gossip crosses the cluster in a few hops. A host thus has about
 * twelve neighbours at any cluster size, and a join or a leave affects few hosts.
 */
import { nameHash } from './name-hash.ts';

const PROBED_HOSTS_PER_SIDE = 3;
const SHORTCUT_RINGS = [1, 2, 3] as const;

interface Ring {
  readonly order: readonly string[];
  readonly places: ReadonlyMap<string, number>;
}

export class Rings {
  readonly hosts: ReadonlySet<string>;
  readonly #primaryRing: Ring;
  readonly #shortcuts: readonly Ring[];

  constructor(hosts: Iterable<string>) {
    this.hosts = new Set(hosts);
    this.#primaryRing = ringOf(this.hosts, 0);
    this.#shortcuts = SHORTCUT_RINGS.map((number) => ringOf(this.hosts, number));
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
    const far = this.#shortcuts.flatMap((ring) => nearestOnRing(ring, host, 1, isDead));
    return [...new Set([...this.probeTargetsOf(host, isDead), ...far])];
  }
}

function ringOf(hosts: ReadonlySet<string>, number: number): Ring {
  const placed = [...hosts].map((host) => ({ host, at: nameHash(host, number) }));
  placed.sort((a, b) => a.at - b.at || (a.host < b.host ? -1 : 1));
  const order = placed.map(({ host }) => host);
  return { order, places: new Map(order.map((host, at) => [host, at])) };
}

function nearestOnRing(
  { order, places }: Ring,
  host: string,
  reach: number,
  isDead: (host: string) => boolean,
): readonly string[] {
  const start = places.get(host);
  if (start === undefined) return [];
  const found: string[] = [];
  for (const direction of [1, -1]) {
    let living = 0;
    for (let step = 1; step < order.length && living < reach; step += 1) {
      const other = order[
        (start + direction * step + order.length * step) % order.length
      ] as string;
      const dead = isDead(other);
      if (!dead) living += 1;
      // Of a long run of dead hosts, probing the first few is enough to notice when they return.
      if (!dead || step <= reach) found.push(other);
    }
  }
  return found.filter((other) => other !== host);
}
