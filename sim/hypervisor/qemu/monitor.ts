/** The agent's QMP socket of one QEMU. It serves one client at a time, and runs commands in the order of their arrival. */
import type { QmpEvent } from '../../../src/ports/qemu/process.ts';
import type { SimQemu } from './qemu.ts';

export interface MonitorClient {
  greeted(): void;
  heard(event: QmpEvent): void;
  /** QEMU has ended. */
  closed(): void;
}

export class Monitor {
  readonly #qemu: SimQemu;
  /** The first one is served, and the others wait in the socket's backlog. */
  #clients: MonitorClient[] = [];
  #served: MonitorClient | null = null;
  readonly #inbox: (() => void)[] = [];
  #isSilent = false;

  constructor(qemu: SimQemu) {
    this.#qemu = qemu;
  }

  get isSilent(): boolean {
    return this.#isSilent;
  }

  connect(client: MonitorClient): void {
    this.#clients.push(client);
    this.submit(0, () => this.#greet());
  }

  disconnect(client: MonitorClient): void {
    this.#clients = this.#clients.filter((each) => each !== client);
    if (this.#served !== client) return;
    this.#served = null;
    this.submit(0, () => this.#greet());
  }

  /** What an agent has written to the socket still runs after a time-out, and after the agent's death. */
  submit(afterUs: number, work: () => void): void {
    this.#inbox.push(work);
    this.#qemu.after(afterUs, () => {
      if (!this.#isSilent) this.#inbox.shift()?.();
    });
  }

  /** The main loop hangs, as it does on a slow disk. The guest and the migration go on. */
  silence(forUs: number): void {
    if (this.#isSilent) return;
    this.#isSilent = true;
    this.#qemu.after(forUs, () => {
      this.#isSilent = false;
      while (this.#qemu.isAlive && !this.#isSilent && this.#inbox.length > 0)
        this.#inbox.shift()?.();
    });
  }

  emit(event: QmpEvent): void {
    this.#served?.heard(event);
  }

  forgetClients(): void {
    this.#clients = [];
    this.#served = null;
  }

  close(): void {
    for (const client of this.#clients) client.closed();
    this.forgetClients();
  }

  #greet(): void {
    const [first] = this.#clients;
    if (first === undefined || first === this.#served) return;
    this.#served = first;
    first.greeted();
  }
}
