/**
 * A dedicated connection over simulated TCP. A process that is given its descriptor connects to the
 * local socket of that number, whose bytes this class carries.
 *
 * Unlike a real socket, it ends with the agent that opened it. Damage is left to TCP's checksum.
 */
import type { DedicatedConnection } from '../../../src/ports/transport.ts';
import type { SimHost } from '../../world/host.ts';
import type { TcpEnd, TcpEvent } from '../tcp-end.ts';
import type { LocalEnd, LocalSockets } from './local-socket.ts';

const SEGMENT_BYTES = 16 * 1024;
const IN_FLIGHT_BYTES = 128 * 1024;
/** A simulated VM's stream is a little longer than this, so a break may hit any step. */
const BREAK_WITHIN_BYTES = 320 * 1024;

export function descriptorPath(fd: number): string {
  return `descriptor-${fd}`;
}

export class SimDedicated {
  readonly #host: SimHost;
  readonly #sockets: LocalSockets;
  readonly #tcp: TcpEnd;
  readonly #unwritten: Uint8Array[] = [];
  /** Planned faults rarely hit a connection that lives for milliseconds, so some break by themselves. */
  readonly #breaksAtBytes: number;
  #local: LocalEnd | null = null;
  #sentBytes = 0;
  #isClosed = false;

  constructor(host: SimHost, sockets: LocalSockets, tcp: TcpEnd) {
    const random = host.random('dedicated connections');
    this.#host = host;
    this.#sockets = sockets;
    this.#tcp = tcp;
    this.#breaksAtBytes = random.below(4) === 0 ? random.below(BREAK_WITHIN_BYTES) : Infinity;
    sockets.listen(descriptorPath(tcp.id), 'agent', (end) => {
      this.#local = end;
      end.subscribe(() => this.#pump());
      host.after(0, 'bulk', () => this.#pump());
    });
  }

  get connection(): DedicatedConnection {
    return {
      fd: () => (this.#isClosed ? -1 : this.#tcp.id),
      counters: () => ({ ackedBytes: this.#sentBytes - this.#tcp.unackedBytes, networkUs: 0 }),
      close: () => this.#close(),
    };
  }

  take(event: TcpEvent): void {
    if (event.type === 'ended' || event.type === 'broken') return this.#close();
    if (event.type === 'data') this.#unwritten.push(event.data as Uint8Array);
    this.#pump();
  }

  #pump(): void {
    const local = this.#local;
    if (local === null || this.#isClosed) return;
    while (this.#unwritten.length > 0 && local.freeBytes >= SEGMENT_BYTES) {
      local.write(this.#unwritten.shift() as Uint8Array);
    }
    while (local.unreadBytes > 0 && this.#tcp.unackedBytes < IN_FLIGHT_BYTES) {
      const bytes = local.read(SEGMENT_BYTES);
      this.#sentBytes += bytes.length;
      if (this.#sentBytes > this.#breaksAtBytes) {
        this.#host.world.sometimes('a dedicated connection broke');
        return this.#close();
      }
      this.#tcp.send(bytes, bytes.length, bytes.length);
    }
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#sockets.unlisten(descriptorPath(this.#tcp.id));
    this.#tcp.abort();
    this.#local?.close();
  }
}
