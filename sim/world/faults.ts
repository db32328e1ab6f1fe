import { calmDisk, calmNetwork, type Fault, type FaultPlan } from './fault-plan.ts';
import type { Scenario } from './scenario.ts';
import type { SimHost, World } from './world.ts';

type Drift = Extract<Fault, { readonly kind: 'clock' }>;

/** Applies a fault plan to a world, and undoes every fault at the end. */
export class Faults {
  readonly counts: Record<string, number> = {};
  /** When the last long fault ends, and the longest duration of one. */
  readonly long: { untilUs: number; forUs: number } = { untilUs: 0, forUs: 0 };
  readonly #world: World;
  readonly #plan: FaultPlan;
  readonly #boot: (host: SimHost) => void;
  readonly #focus: (world: World) => number | null;
  /** The active faults, by the function that ends each. */
  readonly #active = new Map<() => void, Fault>();
  readonly #drifts = new Map<SimHost, Set<Drift>>();
  #healed = false;

  constructor(world: World, plan: FaultPlan, scenario: Pick<Scenario, 'boot' | 'focus'>) {
    this.#world = world;
    this.#plan = plan;
    this.#boot = scenario.boot;
    this.#focus = scenario.focus ?? (() => null);
  }

  start(): void {
    const world = this.#world;
    world.network.plan = this.#plan.network;
    for (const host of world.hosts) host.disk.plan = this.#plan.disk;
    for (const fault of this.#plan.faults) {
      world.schedule(world.nowUs + fault.atUs, 'fault', fault.kind, fault, () =>
        this.#begin(fault),
      );
    }
  }

  /** Ends all faults but the long ones: crashed hosts restart and partitions heal. */
  heal(): void {
    this.#healed = true;
    this.#world.network.plan = calmNetwork;
    for (const host of this.#world.hosts) host.disk.plan = calmDisk;
    for (const [end, { long }] of [...this.#active]) if (long !== true) end();
  }

  #begin(fault: Fault): void {
    const world = this.#world;
    const targeted = this.#healed ? fault : this.#retargetToFocus(fault);
    world.witness?.faulted?.(targeted, world);
    const undo = this.#healed ? null : this.#apply(targeted);
    if (undo === null) return;
    this.#count(fault.kind);
    const end = (): void => {
      if (this.#active.delete(end)) undo();
    };
    this.#active.set(end, fault);
    const endUs = world.nowUs + Math.max(1, fault.forUs);
    world.schedule(endUs, 'heal', fault.kind, null, () => {
      world.witness?.faulted?.(targeted, world);
      end();
    });
    if (fault.long !== true) return;
    this.#count(`long ${fault.kind}`);
    this.long.untilUs = Math.max(this.long.untilUs, endUs);
    this.long.forUs = Math.max(this.long.forUs, fault.forUs);
  }

  #count(label: string): void {
    this.counts[label] = (this.counts[label] ?? 0) + 1;
  }

  #retargetToFocus(fault: Fault): Fault {
    const host = fault.aimed === true ? this.#focus(this.#world) : null;
    if (host === null) return fault;
    if (fault.kind === 'partition') {
      // The drawn side's clients are partitioned together with the targeted host, so they can reach
      // only that host.
      const clients = fault.side.filter((node) => node >= this.#world.hosts.length);
      return { ...fault, side: [host, ...clients] };
    }
    if ('host' in fault) return { ...fault, host };
    return 'from' in fault ? { ...fault, from: host } : fault;
  }

  /** Returns the function that ends the fault; null when the fault does not apply now. */
  #apply(fault: Fault): (() => void) | null {
    const { network } = this.#world;
    switch (fault.kind) {
      case 'crash':
      case 'stop':
        if (this.#world.faultHandlers.has(fault.kind)) return this.#applyScenarioFault(fault);
        return this.#crash(this.#world.hostAt(fault.host));
      case 'host-loss':
        if (this.#world.faultHandlers.has(fault.kind)) return this.#applyScenarioFault(fault);
        return this.#losePower(fault, fault.host % this.#world.hosts.length);
      case 'pause':
        return pause(this.#world.hostAt(fault.host));
      case 'suspend':
        return suspend(this.#world.hostAt(fault.host));
      case 'partition':
        network.cut(fault.side, fault.oneWay, 1);
        return () => network.cut(fault.side, fault.oneWay, -1);
      case 'clog':
        network.clog(fault.from, fault.to, 1);
        return () => network.clog(fault.from, fault.to, -1);
      case 'loss':
        network.addLoss(fault.from, fault.to, fault.permyriad);
        return () => network.removeLoss(fault.from, fault.to, fault.permyriad);
      case 'clock': {
        const host = this.#world.hostAt(fault.host);
        host.clock.jumpWall(fault.jumpUs);
        return this.#drift(host, fault);
      }
      case 'reset':
      case 'guest-kill':
      case 'pause-at-write':
      case 'disk-misdirect':
        return this.#applyScenarioFault(fault);
      case 'power-loss':
        return this.#losePower(fault, fault.host % this.#world.hosts.length);
      case 'damage':
        return network.addDamage(fault.from, fault.to, fault.permyriad);
      case 'slow':
        return network.slowDown(fault.from, fault.to, fault.bytesPerSec);
      case 'disk-bit-rot':
        if (this.#world.faultHandlers.has(fault.kind)) return this.#applyScenarioFault(fault);
        return this.#world.hostAt(fault.host).disk.rot() ? () => {} : null;
      default:
        return breakDisk(this.#world.hostAt(fault.host), fault.kind);
    }
  }

  /**
   * The newest active fault sets the clock's drift, so the end of an older fault changes nothing.
   */
  #drift(host: SimHost, fault: Drift): () => void {
    const drifts = this.#drifts.get(host) ?? new Set();
    this.#drifts.set(host, drifts);
    const set = (): void => host.clock.setDrift([...drifts].at(-1)?.driftPpm ?? 0);
    drifts.add(fault);
    set();
    return () => {
      drifts.delete(fault);
      set();
    };
  }

  /** Applies a fault that only the scenario's own models implement. */
  #applyScenarioFault(fault: Fault): (() => void) | null {
    const applied = this.#world.faultHandlers.get(fault.kind)?.(fault);
    if (typeof applied === 'function') return applied;
    return applied === true ? () => {} : null;
  }

  /**
   * Crashes a host and partitions it, so that not even the kernel's connection resets reach its
   * peers.
   */
  #losePower(fault: Fault, index: number): (() => void) | null {
    const { network } = this.#world;
    network.cut([index], false, 1);
    const restart = this.#crash(this.#world.hostAt(index));
    this.#applyScenarioFault(fault);
    return () => {
      network.cut([index], false, -1);
      restart?.();
    };
  }

  #crash(host: SimHost): (() => void) | null {
    if (!host.up) return null;
    host.crash();
    return () => {
      if (host.up) return;
      host.restart();
      this.#boot(host);
    };
  }
}

function suspend(host: SimHost): (() => void) | null {
  const resume = pause(host);
  if (resume === null) return null;
  const { network } = host.world;
  network.cut([host.index], false, 1);
  return () => {
    network.cut([host.index], false, -1);
    resume();
  };
}

/** Returns the function that resumes the host, or null if it is down or paused already. */
export function pause(host: SimHost): (() => void) | null {
  if (!host.up || host.paused) return null;
  const { incarnation } = host;
  host.pause();
  return () => {
    if (host.incarnation === incarnation) host.resume();
  };
}

function breakDisk(
  { disk }: SimHost,
  kind: 'disk-stall' | 'disk-full' | 'disk-fsync-error',
): () => void {
  if (kind === 'disk-stall') {
    disk.stall(1);
    return () => disk.stall(-1);
  }
  const which = kind === 'disk-full' ? 'full' : 'fsyncFails';
  disk[which] += 1;
  return () => {
    disk[which] -= 1;
  };
}
