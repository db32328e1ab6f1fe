/** Tracks every process (copy) of each VM, and what faults and operators did to it. */
import type { SimAgents } from '../../agents/agents.ts';
import type { SimHost } from '../../world/world.ts';
import type { Copy, Journal } from '../journal.ts';

export class Copies {
  liveCopies: readonly Copy[] = [];
  /** The VMs that run on a host outside the cluster. */
  readonly vmsOutside: Set<string> = new Set();
  readonly #agents: SimAgents;
  readonly #journal: Journal;
  readonly #kills = new Map<string, number>();
  #nextInstance = 1;

  constructor(agents: SimAgents, journal: Journal) {
    this.#agents = agents;
    this.#journal = journal;
  }

  /** Notes the processes that have started or ended since the last call. Runs after every event. */
  poll(): void {
    this.#recordStarts();
    for (const copy of this.liveCopies) copy.isForgotten ||= copy.process.wasReleased;
    if (this.liveCopies.every(isAlive)) return;
    const ended = this.liveCopies.filter((copy) => !isAlive(copy));
    this.liveCopies = this.liveCopies.filter(isAlive);
    for (const copy of ended) {
      // The QEMU model's fault injection sets `lostBecause` when it kills a process.
      const history = this.#agents.log.vm(copy.process.vm);
      copy.isKilledFromOutside ||= history.lostBecause !== null;
      history.lostBecause = null;
      if (copy.isKilledFromOutside)
        this.#kills.set(copy.process.vm, this.killsOf(copy.process.vm) + 1);
      this.#journal.record('copyEnded', copy.process.simHost, { copy });
    }
  }

  /** How many processes of the VM were killed from outside. */
  killsOf(vm: string): number {
    return this.#kills.get(vm) ?? 0;
  }

  of(vm: string): readonly Copy[] {
    return this.liveCopies.filter(({ process }) => process.vm === vm && process.isAlive);
  }

  on(host: SimHost): readonly Copy[] {
    return this.liveCopies.filter(({ process }) => process.simHost === host && process.isAlive);
  }

  /** Whether `dwcp vm list` on the copy's host shows the VM with this process's pid. */
  isListed({ process }: Copy): boolean {
    return this.#agents.node(process.simHost)?.view.guests.get(process.vm)?.pid === process.pid;
  }

  /** Whether the copy, which has just ended, was executing until then. */
  wasExecuting({ process }: Copy): boolean {
    const { log, world } = this.#agents;
    const run = log.intervals.findLast(({ instance }) => instance === process.instance);
    return run?.toUs === world.nowUs;
  }

  kill(copy: Copy): void {
    copy.isKilledFromOutside = true;
    copy.process.kill();
  }

  /** The manual has the operator look for processes on a host that lost its records. */
  killForgotten(copies: readonly Copy[]): void {
    for (const copy of copies) if (copy.isForgotten && !this.isListed(copy)) this.kill(copy);
  }

  /** An operator shuts down the VM's released process, unless an agent manages it again. */
  killReleased(vm: string): void {
    this.killForgotten(this.of(vm).filter(({ process }) => process.wasReleased));
  }

  #recordStarts(): void {
    const { world } = this.#agents;
    const { nextInstance } = this.#agents.guests(world.hostAt(0)).world;
    const firstNew = this.#nextInstance;
    if (nextInstance === firstNew) return;
    this.#nextInstance = nextInstance;
    for (const process of world.hosts.flatMap((host) => this.#agents.guests(host).liveProcesses)) {
      if (process.instance < firstNew) continue;
      const copy = { process, bornUs: world.nowUs, isKilledFromOutside: false, isForgotten: false };
      this.liveCopies = [...this.liveCopies, copy];
      this.#journal.record('copyStarted', process.simHost, { copy });
    }
  }
}

function isAlive({ process }: Copy): boolean {
  return process.isAlive;
}
