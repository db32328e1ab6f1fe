/**
 * Who is next to whom. Every host has a place on four rings, in four orders that only names decide, so that all hosts
 * draw the same picture without a word. On the first ring it probes the three before and the three after it, which
 * also know each other and can ask for it. On the others it knows one on either side: news cross the group in a few
 * steps. So a host has twelve neighbours, however many there are, and one that comes or goes changes those of few.
 */
import { nameHash } from './name-hash.ts';

const PROBED_REACH = 3;
const SHORTCUT_RINGS = [1, 2, 3] as const;

interface Ring {
  readonly order: readonly string[];
  readonly places: ReadonlyMap<string, number>;
}

export class Rings {
  readonly hosts: ReadonlySet<string>;
  readonly #first: Ring;
  readonly #shortcuts: readonly Ring[];

  constructor(hosts: Iterable<string>) {
    this.hosts = new Set(hosts);
    this.#first = ringOf(this.hosts, 0);
    this.#shortcuts = SHORTCUT_RINGS.map((number) => ringOf(this.hosts, number));
  }

  /** Dead ones do not count, but are in the answer: they may come back. */
  probedBy(host: string, isDead: (host: string) => boolean): readonly string[] {
    return [...new Set(around(this.#first, host, PROBED_REACH, isDead))];
  }

  /** With those that it probes. */
  neighboursOf(host: string, isDead: (host: string) => boolean): readonly string[] {
    const far = this.#shortcuts.flatMap((ring) => around(ring, host, 1, isDead));
    return [...new Set([...this.probedBy(host, isDead), ...far])];
  }
}

function ringOf(hosts: ReadonlySet<string>, number: number): Ring {
  const placed = [...hosts].map((host) => ({ host, at: nameHash(host, number) }));
  placed.sort((a, b) => a.at - b.at || (a.host < b.host ? -1 : 1));
  const order = placed.map(({ host }) => host);
  return { order, places: new Map(order.map((host, at) => [host, at])) };
}

function around(
  { order, places }: Ring,
  host: string,
  reach: number,
  isDead: (host: string) => boolean,
): readonly string[] {
  const start = places.get(host);
  if (start === undefined) return [];
  const found: string[] = [];
  for (const way of [1, -1]) {
    let living = 0;
    for (let step = 1; step < order.length && living < reach; step += 1) {
      const other = order[(start + way * step + order.length * step) % order.length] as string;
      const dead = isDead(other);
      if (!dead) living += 1;
      // The first few hosts of a long dead row are enough to notice the row's return.
      if (!dead || step <= reach) found.push(other);
    }
  }
  return found.filter((other) => other !== host);
}
