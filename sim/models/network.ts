import type { LabelledStream } from '../world/decisions.ts';
import { ANY_INCARNATION, type SimEvent } from '../world/event-queue.ts';
import { calmNetwork, type NetworkPlan } from '../world/fault-plan.ts';
import { deepFreeze } from '../world/freeze.ts';
import type { ModelledHost, Scheduler } from './machine.ts';

/** A message's destination: `host-1/replica`. */
export type Address = string;

/** One direction between two nodes. */
interface Link {
  readonly name: string;
  readonly from: number;
  readonly to: number;
  readonly stream: LabelledStream;
  clogged: number;
  /** The rates of the active loss faults, in order of their start. The highest applies. */
  readonly losses: number[];
  /** The rates of the active faults that corrupt TCP segments. The highest applies. */
  readonly damages: number[];
  /** The rates to which faults slow the link, in bytes per second. */
  readonly rates: number[];
  /** The time until which earlier segments occupy the link. */
  busyUntilUs: number;
  lastArrivalUs: number;
  readonly held: (() => void)[];
  readonly lanes: Map<string, Lane>;
}

interface NetworkWorld extends Scheduler {
  readonly nodes: readonly ModelledHost[];
  readonly freezesMessages: boolean;
  readonly witness: { lost(from: ModelledHost, to: ModelledHost, message: unknown): void } | null;
  random(label: string): LabelledStream;
  hostNamed(name: Address): ModelledHost;
  nodeAt(index: number): ModelledHost;
}

/** A link to one of the target's actors. */
interface Lane {
  readonly link: Link;
  readonly from: ModelledHost;
  readonly to: ModelledHost;
  readonly actor: string;
  /** `a>b/actor`, for traces. */
  readonly label: string;
}

/**
 * A partition: messages from inside do not reach the outside. Unless it is one-way, the reverse
 * holds too.
 */
interface Cut {
  readonly name: string;
  readonly inside: ReadonlySet<number>;
  readonly oneWay: boolean;
}

/** The rate of a link that no fault slows. */
const RATE_BYTES_PER_SEC = 250_000_000;

/**
 * The size of the cache of parsed addresses. Bounded, because a client may use a new address for
 * every operation.
 */
const ADDRESSES_MAX = 1_024;

/**
 * A datagram network between hosts. Messages can be delayed, lost, duplicated, reordered,
 * partitioned in one direction, or held back and delivered in a burst ("clogged"). Senders must
 * retry.
 */
export class SimNetwork {
  plan: NetworkPlan = calmNetwork;
  /** Messages that never arrived, for any reason. */
  lost = 0;
  delivered = 0;
  readonly #world: NetworkWorld;
  readonly #links = new Map<number, Link>();
  readonly #cuts: Cut[] = [];
  /** The links that have ever been clogged or lossy. */
  readonly #degradedLinks = new Set<Link>();
  readonly #addresses = new Map<
    Address,
    { readonly target: ModelledHost; readonly name: string }
  >();

  constructor(world: NetworkWorld) {
    this.#world = world;
  }

  send(from: ModelledHost, to: Address, message: unknown): void {
    const { target, name } = this.#parse(to);
    if (this.#world.freezesMessages) deepFreeze(message);
    this.transmit(from, target, name, message, null);
  }

  #parse(to: Address): { readonly target: ModelledHost; readonly name: string } {
    const known = this.#addresses.get(to);
    if (known !== undefined) return known;
    const slash = to.indexOf('/');
    const target = this.#world.hostNamed(slash < 0 ? to : to.slice(0, slash));
    const parsed = { target, name: slash < 0 ? '' : to.slice(slash + 1) };
    if (this.#addresses.size < ADDRESSES_MAX) this.#addresses.set(to, parsed);
    return parsed;
  }

  /**
   * `actor` and `message` appear in the trace; `arrive` is for drivers that deliver by themselves.
   */
  transmit(
    from: ModelledHost,
    to: ModelledHost,
    actor: string,
    message: unknown,
    arrive: (() => void) | null,
  ): void {
    const link = this.#link(from, to);
    const { plan } = this;
    const { stream } = link;
    if (this.#isBlocked(link) || stream.chance(plan.lossPermyriad) || this.#lostByFault(link)) {
      this.lost += 1;
      this.#world.witness?.lost(from, to, message);
      return;
    }
    const lane = laneOf(link, from, to, actor);
    this.#deliver(lane, message, arrive);
    if (stream.chance(plan.duplicatePermyriad)) this.#deliver(lane, message, arrive);
  }

  /** Cuts every link out of `side`, and into `side` unless one-way. `by` is 1 to cut and -1 to heal. */
  cut(side: readonly number[], oneWay: boolean, by: 1 | -1): void {
    const name = `${side.join()} ${oneWay}`;
    if (by === 1) {
      const inside = new Set(side.map((node) => node % this.#world.nodes.length));
      return void this.#cuts.push({ name, inside, oneWay });
    }
    const at = this.#cuts.findIndex((cut) => cut.name === name);
    if (at >= 0) this.#cuts.splice(at, 1);
  }

  /** The hosts whose link to or from `host` is clogged or lossy now. Partitions do not count. */
  troubledWith(host: ModelledHost): ReadonlySet<number> {
    const others = new Set<number>();
    for (const { from, to, clogged, losses } of this.#degradedLinks) {
      if (clogged === 0 && losses.length === 0) continue;
      if (from === host.index) others.add(to);
      if (to === host.index) others.add(from);
    }
    return others;
  }

  /** True if there is no partition. */
  get isWhole(): boolean {
    return this.#cuts.length === 0;
  }

  #isBlocked({ from, to }: Link): boolean {
    return this.#cuts.some(({ inside, oneWay }) => {
      const leaves = inside.has(from) && !inside.has(to);
      return leaves || (!oneWay && !inside.has(from) && inside.has(to));
    });
  }

  clog(from: number, to: number, by: 1 | -1): void {
    const link = this.#linkAt(from, to);
    link.clogged += by;
    this.#degradedLinks.add(link);
    if (link.clogged > 0) return;
    for (const arrive of link.held.splice(0)) arrive();
  }

  addLoss(from: number, to: number, permyriad: number): void {
    const link = this.#linkAt(from, to);
    link.losses.push(permyriad);
    this.#degradedLinks.add(link);
  }

  removeLoss(from: number, to: number, permyriad: number): void {
    const { losses } = this.#linkAt(from, to);
    losses.splice(losses.indexOf(permyriad), 1);
  }

  // ---- for connections (`sim/transport/tcp.ts`), which keep order and send again by themselves ----

  /** Returns the arrival time of a segment sent now, or null if it is lost. */
  carry(from: ModelledHost, to: ModelledHost, bytes: number): number | null {
    const link = this.#link(from, to);
    const { stream } = link;
    const { latencyMinUs, latencyMaxUs, lossPermyriad, reorderPermyriad, reorderMaxUs } = this.plan;
    if (this.#isBlocked(link) || stream.chance(lossPermyriad) || this.#lostByFault(link)) {
      this.lost += 1;
      this.#world.witness?.lost(from, to, { bytes });
      return null;
    }
    const rate = link.rates.length > 0 ? Math.min(...link.rates) : RATE_BYTES_PER_SEC;
    const beginUs = Math.max(this.#world.nowUs, link.busyUntilUs);
    link.busyUntilUs = beginUs + Math.ceil((bytes * 1e6) / rate);
    const late = stream.chance(reorderPermyriad) ? stream.between(0, reorderMaxUs) : 0;
    return link.busyUntilUs + stream.between(latencyMinUs, latencyMaxUs) + late;
  }

  isCut(from: ModelledHost, to: ModelledHost): boolean {
    return this.#isBlocked(this.#link(from, to));
  }

  /** If the link is clogged, returns true and calls `go` once it is free. */
  waitsForClog(from: ModelledHost, to: ModelledHost, go: () => void): boolean {
    const link = this.#link(from, to);
    if (link.clogged === 0) return false;
    link.held.push(go);
    return true;
  }

  /** Whether the segment that arrives now was damaged on its way, unnoticed by TCP's checksum. */
  damages(from: ModelledHost, to: ModelledHost): boolean {
    const { damages, stream } = this.#link(from, to);
    return damages.length > 0 && stream.chance(Math.max(...damages));
  }

  addDamage(from: number, to: number, permyriad: number): () => void {
    return addRemovable(this.#linkAt(from, to).damages, permyriad);
  }

  slowDown(from: number, to: number, bytesPerSec: number): () => void {
    return addRemovable(this.#linkAt(from, to).rates, bytesPerSec);
  }

  #lostByFault(link: Link): boolean {
    return link.losses.length > 0 && link.stream.chance(Math.max(...link.losses));
  }

  #deliver(lane: Lane, message: unknown, arrive: (() => void) | null): void {
    const { plan } = this;
    const { link } = lane;
    const { stream } = link;
    const world = this.#world;
    let atUs = world.nowUs + stream.between(plan.latencyMinUs, plan.latencyMaxUs);
    if (stream.chance(plan.reorderPermyriad)) {
      atUs += stream.between(0, plan.reorderMaxUs);
    } else {
      atUs = Math.max(atUs, link.lastArrivalUs);
      link.lastArrivalUs = atUs;
    }
    if (arrive === null) return this.#schedule(atUs, lane, message, this.#arrived);
    const happen = (): void => {
      if (this.#canDeliverNow(lane, message, happen)) arrive();
    };
    this.#schedule(atUs, lane, message, happen);
  }

  #schedule(atUs: number, lane: Lane, message: unknown, happen: SimEvent['run']): void {
    const { label, to } = lane;
    // A late packet reaches the host's current process: a restarted process has to cope.
    this.#world.schedule(atUs, 'deliver', label, message, happen, to, ANY_INCARNATION, lane);
  }

  readonly #arrived = ({ data, context }: SimEvent): void => {
    const lane = context as Lane;
    if (!this.#canDeliverNow(lane, data, this.#arrived)) return;
    lane.to.receive(lane.actor, data, lane.from.name);
  };

  /** Returns false if the message is lost or has to wait for a clogged link. */
  #canDeliverNow(lane: Lane, message: unknown, happen: SimEvent['run']): boolean {
    const { link, to } = lane;
    if (this.#isBlocked(link) || !to.up) {
      this.lost += 1;
      return false;
    }
    if (link.clogged > 0) {
      link.held.push(() => this.#schedule(this.#world.nowUs, lane, message, happen));
      return false;
    }
    this.delivered += 1;
    return true;
  }

  #linkAt(from: number, to: number): Link {
    return this.#link(this.#world.nodeAt(from), this.#world.nodeAt(to));
  }

  #link(from: ModelledHost, to: ModelledHost): Link {
    // The test's own machine comes after the world's nodes.
    const key = from.index * (this.#world.nodes.length + 1) + to.index;
    let link = this.#links.get(key);
    if (link === undefined) {
      const name = `${from.name}>${to.name}`;
      const stream = this.#world.random(`net/${name}`);
      const counts = { clogged: 0, lastArrivalUs: 0, busyUntilUs: 0 };
      const worst = { losses: [], damages: [], rates: [] };
      link = {
        name,
        from: from.index,
        to: to.index,
        stream,
        ...counts,
        ...worst,
        held: [],
        lanes: new Map(),
      };
      this.#links.set(key, link);
    }
    return link;
  }
}

function laneOf(link: Link, from: ModelledHost, to: ModelledHost, actor: string): Lane {
  let lane = link.lanes.get(actor);
  if (lane === undefined) {
    const label = actor === '' ? link.name : `${link.name}/${actor}`;
    lane = { link, from, to, actor, label };
    if (link.lanes.size < ADDRESSES_MAX) link.lanes.set(actor, lane);
  }
  return lane;
}

/** Adds a value to a list of overlapping faults. Returns a function that removes it. */
function addRemovable(values: number[], value: number): () => void {
  values.push(value);
  return () => {
    values.splice(values.indexOf(value), 1);
  };
}
