/** The agent's QMP socket of one QEMU. It serves one client at a time, and runs commands in the order of their arrival. */
import type { QmpEvent } from '../../../src/ports/vmm/process.ts';

export interface MonitorClient {
  greeted(): void;
  deliverEvent(event: QmpEvent): void;
  /** Called when QEMU has exited. */
  closed(): void;
}

interface MainLoop {
  readonly isAlive: boolean;
  after(delayUs: number, work: () => void): void;
}

export class Monitor {
  readonly #qemu: MainLoop;
  /** The first client is served, and the others wait in the socket's backlog. */
  #clients: MonitorClient[] = [];
  #served: MonitorClient | null = null;
  readonly #inbox: (() => void)[] = [];
  #isSilent = false;

  constructor(qemu: MainLoop) {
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

  /**
   * Queues a command. It still runs if the agent has timed out or died since writing it to the
   * socket.
   */
  submit(afterUs: number, work: () => void): void {
    this.#inbox.push(work);
    this.#qemu.after(afterUs, () => {
      if (!this.#isSilent) this.#inbox.shift()?.();
    });
  }

  /** Hangs QEMU's main loop, as a slow disk would. The guest and the migration keep running. */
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
    this.#served?.deliverEvent(event);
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
