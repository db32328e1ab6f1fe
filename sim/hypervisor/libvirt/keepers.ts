/** The keepers of one host: processes that only hold a connection to libvirtd open. */
import type { ProcessId } from '../../../src/ports/libvirt/daemon.ts';
import type { Client } from './domain.ts';
import type { SimLibvirtd } from './libvirtd.ts';

/** Above the pids of QEMUs. */
const FIRST_PID = 1_000_000;

export class Keepers {
  /** By pid. */
  readonly clientsByPid: Map<number, Client> = new Map();
  readonly #labels = new Map<number, string>();
  readonly #daemon: SimLibvirtd;
  #nextPid = FIRST_PID;

  constructor(daemon: SimLibvirtd) {
    this.#daemon = daemon;
  }

  start(client: Client, label: string): ProcessId {
    const pid = this.#nextPid;
    this.#nextPid += 1;
    this.clientsByPid.set(pid, client);
    this.#labels.set(pid, label);
    client.holders.add(pid);
    return { pid, startTicks: 0 };
  }

  find(label: string): readonly ProcessId[] {
    return [...this.#labels].flatMap(([pid, its]) => (its === label ? { pid, startTicks: 0 } : []));
  }

  kill(pid: number): void {
    const client = this.clientsByPid.get(pid);
    this.clientsByPid.delete(pid);
    this.#labels.delete(pid);
    if (client !== undefined) this.#daemon.release(client, pid);
  }

  killAll(): void {
    for (const pid of this.clientsByPid.keys()) this.kill(pid);
  }
}
