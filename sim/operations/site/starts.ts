/** Which VMs a host has registered in order to start them, while nothing harmed its records. */

import type { SimAgents } from '../../agents/agents.ts';
import type { SimHost } from '../../world/world.ts';
import type { Journal } from '../journal.ts';
import type { Copies } from './copies.ts';

export class Starts {
  readonly #agents: SimAgents;
  /** By host, the VMs whose start has not yet recorded a process. */
  readonly #unfinished = new Map<SimHost, Set<string>>();

  constructor(journal: Journal, agents: SimAgents, copies: Copies) {
    this.#agents = agents;
    journal.on('proposed', (host, { command }) => {
      if (command.type !== 'register') return;
      const { vm } = command;
      const log = agents.node(host)?.ownership;
      if (log?.get(vm)?.owner === host.name) return;
      const vms = this.#unfinished.get(host) ?? new Set();
      const isRunning = copies.on(host).some(({ process }) => process.vm === vm);
      if (isRunning || !log?.hasCaughtUp?.() || agents.hostsWithDiskErrors.has(host))
        vms.delete(vm);
      else this.#unfinished.set(host, vms.add(vm));
    });
    journal.on('record', (host, { key, change, stage }) => {
      if (stage === 'failed') this.#unfinished.delete(host);
      else if (stage === 'done' && change === 'put' && key.startsWith('guest/'))
        this.#unfinished.get(host)?.delete(key.slice('guest/'.length));
    });
    journal.on('directoryReplaced', (host) => this.#unfinished.delete(host));
  }

  /** If so, the host's agent must find out by itself whether the VM is off. */
  isUnfinished(host: SimHost, vm: string): boolean {
    const log = this.#agents.node(host)?.ownership;
    if (log?.get(vm)?.by.type !== 'registered' || log.history(vm) === null) return false;
    return this.#unfinished.get(host)?.has(vm) === true;
  }
}
