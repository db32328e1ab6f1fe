/**
 * A host's RDMA NIC. Its queue pairs and registered regions keep working while the agent is paused.
 */
import { assert } from '../../src/util/assert.ts';
import type { SimHost } from '../world/world.ts';
import type { VersionedMemory } from './memory.ts';
import { type NicObserver, QueuePair, type Wire } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

export class RdmaNic {
  readonly host: SimHost;
  readonly #observer: NicObserver;
  readonly #wire: Wire = { lastArrivalUs: 0 };
  readonly #queuePairs = new Set<QueuePair>();
  readonly #regions = new Set<RdmaRegion>();
  #numbers = 0;

  constructor(host: SimHost, observer: NicObserver) {
    this.host = host;
    this.#observer = observer;
    host.whenCrashed(() => {
      for (const pair of this.#queuePairs) pair.processDied();
      for (const region of this.#regions) region.isRegistered = false;
      this.#queuePairs.clear();
      this.#regions.clear();
    });
  }

  register(memory: VersionedMemory, session: number): RdmaRegion {
    const region = { memory, session, isRegistered: true };
    this.#regions.add(region);
    return region;
  }

  /**
   * Makes the NIC reject further writes with this key. Calls `done` once the writes already
   * accepted are in memory.
   */
  deregister(region: RdmaRegion, done: () => void): void {
    region.isRegistered = false;
    this.#regions.delete(region);
    const busyUs = Math.max(0, region.memory.busyUntilUs - this.host.world.nowUs);
    this.host.after(busyUs + 1, 'deregistered', done);
  }

  queuePair(): QueuePair {
    this.#numbers += 1;
    const pair = new QueuePair(this.host, this.#numbers, this.#observer, this.#wire);
    this.#queuePairs.add(pair);
    return pair;
  }

  destroy(pair: QueuePair, done: () => void): void {
    assert(this.#queuePairs.delete(pair), 'a queue pair of this card');
    pair.destroy(done);
  }

  /** Picks a random working queue pair as the target of a fault. */
  anyOf(draw: (count: number) => number): QueuePair | null {
    const up = [...this.#queuePairs].filter(({ state }) => state === 'RTS' || state === 'RTR');
    return up.length === 0 ? null : (up[draw(up.length)] ?? null);
  }

  anyRegion(draw: (count: number) => number): RdmaRegion | null {
    const all = [...this.#regions];
    return all.length === 0 ? null : (all[draw(all.length)] ?? null);
  }
}
