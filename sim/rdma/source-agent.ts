/** The source in the `rdma` scenario: its sessions and their pre-copy rounds. */

import type { RdmaWatch } from '../checkers/rdma/watch.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { TcpEnd, TcpEvent } from '../transport/tcp-end.ts';
import type { SimHost } from '../world/world.ts';
import {
  CHUNK_BYTES,
  CONTROL_PORT,
  SMALL_BYTES,
  type ToDestination,
  type ToSource,
} from './messages.ts';
import type { RdmaMigration } from './migration.ts';
import type { RdmaNic } from './nic.ts';
import { RdmaSender } from './sender.ts';

const REDIAL_US = 30_000;
const PING_US = 1_000_000;
const REOPEN_US: readonly [number, number] = [2_000, 40_000];
const THINK_US: readonly [number, number] = [500, 6_000];
const ROUNDS: readonly [number, number] = [1, 4];
/** The chance that a round begins while the previous round is still in flight. */
const OVERLAP_PERMYRIAD = 3_000;

export interface SourceContext {
  readonly tcp: SimTcp;
  readonly nic: RdmaNic;
  readonly watch: RdmaWatch;
  /** Returns the current migration, which changes after each commit. */
  readonly migration: () => RdmaMigration;
  readonly committed: (migration: RdmaMigration) => void;
}

export class SourceAgent {
  readonly #host: SimHost;
  readonly #context: SourceContext;

  constructor(host: SimHost, context: SourceContext) {
    this.#host = host;
    this.#context = context;
    this.#dialLater(0);
  }

  #dialLater(afterUs: number): void {
    this.#host.after(afterUs, 'dial', () => {
      const address = { host: this.#host.world.hostAt(1).name, port: CONTROL_PORT };
      this.#context.tcp.dial(this.#host, address, (end) => {
        if (end === null) return this.#dialLater(REDIAL_US);
        new SourceSession(this.#host, this.#context, end, () => this.#dialLater(REDIAL_US));
      });
    });
  }
}

/** The part of a migration that runs over one TCP connection. */
class SourceSession {
  readonly #host: SimHost;
  readonly #context: SourceContext;
  readonly #end: TcpEnd;
  readonly #migration: RdmaMigration;
  readonly #ended: () => void;
  #sender: RdmaSender | null = null;
  /** The number of rounds that were sent but are not fully acknowledged. */
  #roundsInFlight = 0;
  #isThinking = false;
  #roundsLeft: number;
  #isLast = false;
  #isOver = false;

  constructor(host: SimHost, context: SourceContext, end: TcpEnd, ended: () => void) {
    this.#host = host;
    this.#context = context;
    this.#end = end;
    this.#ended = ended;
    this.#migration = context.migration();
    this.#roundsLeft = host.random('rounds').between(...ROUNDS);
    end.subscribe((event) => this.#onEvent(event));
    this.#sendMessage({ type: 'hello', move: this.#migration.number });
    this.#pingLater();
  }

  #pingLater(): void {
    this.#host.after(PING_US, 'ping', () => {
      if (this.#isOver) return;
      this.#sendMessage({ type: 'ping' });
      this.#pingLater();
    });
  }

  #sendMessage(message: ToDestination): void {
    this.#end.send(message, message.type === 'copy' ? CHUNK_BYTES : SMALL_BYTES, message.type);
  }

  #onEvent(event: TcpEvent): void {
    if (event.type === 'writable' || this.#isOver) return;
    if (event.type !== 'data' || event.damaged) return this.#finish();
    const message = event.data as ToSource;
    if (message.type === 'welcome') return this.#onWelcome(message);
    if (message.type !== 'committed') return this.#sender?.receive(message);
    this.#context.committed(this.#migration);
    this.#finish();
  }

  #onWelcome({ session, windowBytes, grants }: ToSource & { readonly type: 'welcome' }): void {
    const { nic, watch } = this.#context;
    watch.pageWrites.begins();
    this.#sender = new RdmaSender({
      nic,
      watch,
      windowBytes,
      region: nic.register(this.#migration.source, session),
      send: (message) => this.#sendMessage(message),
      onBatchWritten: () => this.#onRoundWritten(),
      pathLost: () => this.#reopenLater(),
    });
    for (const grant of grants) this.#sender.open(grant);
    this.#isLast = this.#migration.isStopped;
    this.#send(this.#migration.source.allPages());
  }

  #finish(): void {
    this.#isOver = true;
    this.#end.abort();
    this.#sender?.close();
    this.#ended();
  }

  #reopenLater(): void {
    this.#host.after(this.#host.random('reopen').between(...REOPEN_US), 'reopen', () => {
      if (!this.#isOver) this.#sendMessage({ type: 'reopen' });
    });
  }

  #onRoundWritten(): void {
    this.#context.watch.pageWrites.onWritten(this.#migration);
    this.#roundsInFlight -= 1;
    if (this.#roundsInFlight > 0) return;
    if (this.#isLast) this.#sendMessage({ type: 'frozen' });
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
        this.#migration.isStopped = true;
        this.#migration.source.isRunning = false;
        this.#isLast = true;
      }
      this.#send(this.#migration.source.scan());
    });
  }

  #send(pages: readonly number[]): void {
    this.#context.watch.pageWrites.sends(this.#migration, pages);
    this.#host.world.sometimes('two rounds were under way', this.#roundsInFlight > 0);
    this.#roundsInFlight += 1;
    this.#sender?.send(pages);
    if (this.#host.random('rounds').chance(OVERLAP_PERMYRIAD)) this.#roundLater();
  }
}
