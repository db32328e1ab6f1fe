/**
 * The hosts that a forced recovery declares off. A fault may add one that the operator has just seen
 * alive. That host is powered off before the recovered cluster acts, which keeps the statement true.
 */
import { absentHosts, recoveryRecordOf } from '../../../src/protocols/ownership/recovery-record.ts';
import type { SimAgents } from '../../agents/agents.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Journal } from '../journal.ts';
import type { Call } from '../operator/commands.ts';
import type { Machine } from './machine.ts';

interface RecoveringSite {
  readonly world: World;
  readonly agents: SimAgents;
  readonly journal: Journal;
  readonly isCalm: boolean;
  machine(host: SimHost): Machine;
}

export class Absences {
  /** How many forced recoveries have taken effect. */
  recoveries = 0;
  readonly #site: RecoveringSite;
  readonly #unlocks = new Map<SimHost, () => void>();
  /** The commands that have succeeded since every host was known to have the whole log. Null between disasters. */
  #recent: Call[] | null = null;

  constructor(site: RecoveringSite) {
    this.#site = site;
    const { journal } = site;
    journal.on('answered', (_, { call, outcome }) => outcome.ok && this.#recent?.push(call));
    journal.on('agentStarted', (host) => this.#poll(host));
    journal.on('proposed', (host) => this.#poll(host));
  }

  /** From the first sign of a disaster until its last host has rejoined. */
  get isOpen(): boolean {
    return this.#recent !== null;
  }

  get hosts(): readonly SimHost[] {
    return [...this.#unlocks.keys()];
  }

  open(): void {
    this.#recent = [];
  }

  close(): void {
    for (const host of this.hosts) this.release(host);
    this.#recent = null;
  }

  /** The host stays as it is, off or hung, until it is released. */
  keep(host: SimHost): void {
    this.#unlocks.set(host, this.#site.machine(host).lock());
  }

  release(host: SimHost): void {
    this.#unlocks.get(host)?.();
    this.#unlocks.delete(host);
    this.#site.machine(host).endOutageEarly();
  }

  #poll(at: SimHost): void {
    const { agents, world, journal } = this.#site;
    const log = this.#recent === null ? undefined : agents.node(at)?.log.machine;
    if (log === undefined || recoveryRecordOf(log).formerIdentities.length <= this.recoveries)
      return;
    this.recoveries = recoveryRecordOf(log).formerIdentities.length;
    world.sometimes('a cluster was recovered during faults', !this.#site.isCalm);
    world.sometimes('a cluster was recovered twice', this.recoveries > 1);
    for (const host of absentHosts(log).map((name) => world.hostNamed(name))) {
      if (this.#unlocks.has(host)) continue;
      this.keep(host);
      world.schedule(world.nowUs, 'fault', host.name, 'declared off', () => {
        this.#site.machine(host).powerOff(0, false);
      });
    }
    for (const call of this.#recent ?? [])
      if (this.#unlocks.has(call.host)) journal.record('maybeLost', call.host, { call });
  }
}
