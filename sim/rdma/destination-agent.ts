/**
 * The destination in the `rdma` scenario. It drives the production receiver logic (`native/core`)
 * as the native engine does.
 */
import { LinkReceiveCore, RefusalLog } from '../../src/native.ts';
import { assert } from '../../src/util/assert.ts';
import type { RdmaWatch } from '../checkers/rdma/watch.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { TcpEnd, TcpEvent } from '../transport/tcp-end.ts';
import type { SimHost } from '../world/host.ts';
import {
  CHUNK_BYTES,
  type Chunk,
  CONTROL_PORT,
  type Grant,
  SMALL_BYTES,
  type ToDestination,
  type ToSource,
} from './messages.ts';
import type { RdmaMove } from './move.ts';
import type { RdmaNic } from './nic.ts';
import type { QueuePair } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

const COMMIT_US: readonly [number, number] = [500, 5_000];

export interface DestinationSurroundings {
  readonly tcp: SimTcp;
  readonly nic: RdmaNic;
  readonly watch: RdmaWatch;
  readonly moveOf: (number: number) => RdmaMove;
  readonly resumed: (move: RdmaMove) => void;
  readonly nextSession: () => number;
}

export class DestinationAgent {
  readonly #host: SimHost;
  readonly #around: DestinationSurroundings;
  #session: DestinationSession | null = null;

  constructor(host: SimHost, around: DestinationSurroundings) {
    this.#host = host;
    this.#around = around;
    around.tcp.listen(host, CONTROL_PORT, (end) => {
      end.subscribe((event) => this.#onStranger(end, event));
    });
  }

  /**
   * Handles events of any connection. A reconnecting source gets its new session only once the old
   * session can no longer write to memory.
   */
  #onStranger(end: TcpEnd, event: TcpEvent): void {
    const session = this.#session;
    if (session?.end === end) return session.on(event);
    if (event.type !== 'data') return;
    const message = event.data as ToDestination;
    if (event.damaged || message.type !== 'hello') return end.abort();
    const move = this.#around.moveOf(message.move);
    const begin = (): void => {
      if (!end.isOpen) return;
      this.#session = new DestinationSession(this.#host, this.#around, end, move);
    };
    if (session === null) return begin();
    session.end.abort();
    session.over(begin);
  }
}

class DestinationSession {
  readonly end: TcpEnd;
  readonly #host: SimHost;
  readonly #around: DestinationSurroundings;
  readonly #move: RdmaMove;
  readonly #core: LinkReceiveCore;
  readonly #refusals = new RefusalLog();
  /** The queue pairs by path. An entry stays until the NIC has finished destroying it. */
  readonly #pairs = new Map<number, QueuePair>();
  readonly #number: number;
  #key: RdmaRegion;
  #paths = 0;
  #isFenced = false;
  #isOver = false;

  constructor(host: SimHost, around: DestinationSurroundings, end: TcpEnd, move: RdmaMove) {
    this.#host = host;
    this.#around = around;
    this.end = end;
    this.#move = move;
    this.#number = around.nextSession();
    const random = host.random('session');
    const slots = random.between(2, 8);
    const windowBytes = slots * CHUNK_BYTES;
    this.#core = new LinkReceiveCore(windowBytes, move.destination.pageCount);
    around.watch.opens(this.#number, move.destination, slots);
    this.#key = around.nic.register(move.destination, this.#number);
    if (move.isCommitted) {
      this.#say({ type: 'committed' });
      return;
    }
    const grants = Array.from({ length: random.between(1, 4) }, () => this.#grant());
    this.#say({ type: 'welcome', session: this.#number, windowBytes, grants });
  }

  on(event: TcpEvent): void {
    if (event.type === 'writable' || this.#isOver) return;
    if (event.type !== 'data' || event.damaged) {
      this.end.abort();
      return this.over(() => {});
    }
    const message = event.data as ToDestination;
    switch (message.type) {
      case 'hello':
      case 'ping':
        return;
      case 'reopen':
        if (!this.#isFenced) this.#say({ type: 'grant', grant: this.#grant() });
        return;
      case 'pathAsk':
        // Destroy the queue pair first. The source repeats its question, and then gets `pathGone`.
        if (this.#pairs.has(message.path)) return this.#destroy(message.path);
        return this.#say({ type: 'pathGone', path: message.path });
      case 'copy':
        return this.#take(message.chunk, false);
      case 'fenced':
        return this.#fenced();
    }
  }

  /** Ends the session. After `done` is called, none of its writes reaches memory. */
  over(done: () => void): void {
    this.#isOver = true;
    this.#revoke(done);
    for (const path of this.#pairs.keys()) this.#destroy(path);
  }

  #say(message: ToSource): void {
    this.end.send(message, SMALL_BYTES, message.type);
  }

  #grant(): Grant {
    this.#paths += 1;
    const path = this.#paths;
    const pair = this.#around.nic.queuePair();
    pair.onEvent = (event) => {
      if (event.type !== 'rung') return this.#destroy(path);
      pair.postReceive();
      this.#take(event, true);
    };
    pair.toInit();
    this.#pairs.set(path, pair);
    if (!this.#key.isRegistered) {
      this.#key = this.#around.nic.register(this.#move.destination, this.#number);
    }
    // Post only a few receives, so that the source sometimes gets "receiver not ready".
    for (let left = this.#host.random('session').between(1, 4); left > 0; left -= 1)
      pair.postReceive();
    return { path, pair, key: this.#key };
  }

  #take({ seq, pages, versions }: Chunk, isWritten: boolean): void {
    const offer = this.#core.offered(seq, CHUNK_BYTES);
    assert(offer !== 'impossible', 'a source keeps to its credit');
    if (offer === 'new') {
      for (const [index, page] of pages.entries()) {
        if (isWritten) this.#takeWritten(seq, page, versions[index] as number);
        else this.#land(seq, page, versions[index] as number);
      }
      this.#core.markWritten(seq);
      this.#around.watch.credits.landed(this.#number, seq);
    }
    // Send the acknowledgement before its refusals, as can happen when they use different streams.
    this.#say({ type: 'ack', ack: this.#core.ack(), refused: this.#refusals.total() });
    const untold = this.#refusals.tell();
    if (untold !== null) this.#say({ type: 'refused', ...untold });
  }

  #takeWritten(seq: number, page: number, told: number): void {
    if (this.#move.destination.read(page) === told && this.#core.admitPage(page, seq)) return;
    this.#host.world.sometimes('a page changed between its digest and the card');
    this.#refusals.add(page);
  }

  #land(seq: number, page: number, version: number): void {
    if (!this.#core.admitPage(page, seq)) return;
    this.#around.watch.writes.placed(this.#key, page, version);
    this.#move.destination.place(page, version);
  }

  #destroy(path: number): void {
    const pair = this.#pairs.get(path);
    if (pair === undefined || pair.isDestroyed) return;
    this.#around.nic.destroy(pair, () => this.#pairs.delete(path));
    this.#say({ type: 'closed', path });
  }

  /**
   * Deregisters the memory key while queue pairs may still exist, as `PageReceiver::Revoke` does.
   */
  #revoke(done: () => void): void {
    this.#around.nic.deregister(this.#key, () => {
      this.#around.watch.writes.revoked(this.#number);
      done();
    });
  }

  #fenced(): void {
    this.#isFenced = true;
    this.#revoke(() => this.#commit());
  }

  #commit(): void {
    this.#host.after(this.#host.random('commit').between(...COMMIT_US), 'commit', () => {
      if (this.#isOver) return;
      this.#move.isCommitted = true;
      this.#around.watch.landings.resumes(this.#move);
      this.#around.resumed(this.#move);
      this.#say({ type: 'committed' });
    });
  }
}
