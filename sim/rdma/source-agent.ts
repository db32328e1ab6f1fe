/** The source in the `rdma` scenario: its sessions and their pre-copy rounds. */

import type { RdmaWatch } from '../checkers/rdma/watch.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { TcpEnd, TcpEvent } from '../transport/tcp-end.ts';
import type { SimHost } from '../world/host.ts';
import {
  CHUNK_BYTES,
  CONTROL_PORT,
  SMALL_BYTES,
  type ToDestination,
  type ToSource,
} from './messages.ts';
import type { RdmaMove } from './move.ts';
import type { RdmaNic } from './nic.ts';
import { RdmaSender } from './sender.ts';

const REDIAL_US = 30_000;
const PING_US = 1_000_000;
const REOPEN_US: readonly [number, number] = [2_000, 40_000];
const THINK_US: readonly [number, number] = [500, 6_000];
const ROUNDS: readonly [number, number] = [1, 4];
/** The chance that a round begins while the previous round is still in flight. */
const OVERLAP_PERMYRIAD = 3_000;

export interface SourceSurroundings {
  readonly tcp: SimTcp;
  readonly nic: RdmaNic;
  readonly watch: RdmaWatch;
  /** Returns the current migration, which changes after each commit. */
  readonly move: () => RdmaMove;
  readonly committed: (move: RdmaMove) => void;
}

export class SourceAgent {
  readonly #host: SimHost;
  readonly #around: SourceSurroundings;

  constructor(host: SimHost, around: SourceSurroundings) {
    this.#host = host;
    this.#around = around;
    this.#dialLater(0);
  }

  #dialLater(afterUs: number): void {
    this.#host.after(afterUs, 'dial', () => {
      const address = { host: this.#host.world.hostAt(1).name, port: CONTROL_PORT };
      this.#around.tcp.dial(this.#host, address, (end) => {
        if (end === null) return this.#dialLater(REDIAL_US);
        new SourceSession(this.#host, this.#around, end, () => this.#dialLater(REDIAL_US));
      });
    });
  }
}

/** The part of a migration that runs over one TCP connection. */
class SourceSession {
  readonly #host: SimHost;
  readonly #around: SourceSurroundings;
  readonly #end: TcpEnd;
  readonly #move: RdmaMove;
  readonly #ended: () => void;
  #sender: RdmaSender | null = null;
  /** The number of rounds that were sent but are not fully acknowledged. */
  #underWay = 0;
  #isThinking = false;
  #roundsLeft: number;
  #isLast = false;
  #isOver = false;

  constructor(host: SimHost, around: SourceSurroundings, end: TcpEnd, ended: () => void) {
    this.#host = host;
    this.#around = around;
    this.#end = end;
    this.#ended = ended;
    this.#move = around.move();
    this.#roundsLeft = host.random('rounds').between(...ROUNDS);
    end.subscribe((event) => this.#on(event));
    this.#say({ type: 'hello', move: this.#move.number });
    this.#pingLater();
  }

  #pingLater(): void {
    this.#host.after(PING_US, 'ping', () => {
      if (this.#isOver) return;
      this.#say({ type: 'ping' });
      this.#pingLater();
    });
  }

  #say(message: ToDestination): void {
    this.#end.send(message, message.type === 'copy' ? CHUNK_BYTES : SMALL_BYTES, message.type);
  }

  #on(event: TcpEvent): void {
    if (event.type === 'writable' || this.#isOver) return;
    if (event.type !== 'data' || event.damaged) return this.#over();
    const message = event.data as ToSource;
    if (message.type === 'welcome') return this.#welcomed(message);
    if (message.type !== 'committed') return this.#sender?.hear(message);
    this.#around.committed(this.#move);
    this.#over();
  }

  #welcomed({ session, windowBytes, grants }: ToSource & { readonly type: 'welcome' }): void {
    const { nic, watch } = this.#around;
    watch.landings.begins();
    this.#sender = new RdmaSender({
      nic,
      watch,
      windowBytes,
      region: nic.register(this.#move.source, session),
      say: (message) => this.#say(message),
      batchLanded: () => this.#roundLanded(),
      pathLost: () => this.#reopenLater(),
    });
    for (const grant of grants) this.#sender.open(grant);
    this.#isLast = this.#move.isStopped;
    this.#send(this.#move.source.allPages());
  }

  #over(): void {
    this.#isOver = true;
    this.#end.abort();
    this.#sender?.close();
    this.#ended();
  }

  #reopenLater(): void {
    this.#host.after(this.#host.random('reopen').between(...REOPEN_US), 'reopen', () => {
      if (!this.#isOver) this.#say({ type: 'reopen' });
    });
  }

  #roundLanded(): void {
    this.#around.watch.landings.landed(this.#move);
    this.#underWay -= 1;
    if (this.#underWay > 0) return;
    if (this.#isLast) this.#say({ type: 'fenced' });
    else this.#roundLater();
  }

  #roundLater(): void {
    if (this.#isThinking || this.#isLast) return;
    this.#isThinking = true;
    this.#host.after(this.#host.random('rounds').between(...THINK_US), 'round', () => {
      if (this.#isOver) return;
      this.#isThinking = false;
      this.#roundsLeft -= 1;
      if (this.#roundsLeft <= 0) {
        this.#move.isStopped = true;
        this.#move.source.isRunning = false;
        this.#isLast = true;
      }
      this.#send(this.#move.source.scan());
    });
  }

  #send(pages: readonly number[]): void {
    this.#around.watch.landings.sends(this.#move, pages);
    this.#host.world.sometimes('two rounds were under way', this.#underWay > 0);
    this.#underWay += 1;
    this.#sender?.send(pages);
    if (this.#host.random('rounds').chance(OVERLAP_PERMYRIAD)) this.#roundLater();
  }
}
