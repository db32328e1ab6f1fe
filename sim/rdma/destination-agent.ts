/**
 * The destination in the `rdma` scenario. It drives the production receiver logic (`native/core`)
 * as the native engine does.
 */
import { LinkReceiveCore, RefusalLog } from '../../src/native.ts';
import { assert } from '../../src/util/assert.ts';
import type { RdmaWatch } from '../checkers/rdma/watch.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { TcpEnd, TcpEvent } from '../transport/tcp-end.ts';
import type { SimHost } from '../world/world.ts';
import {
  CHUNK_BYTES,
  CONTROL_PORT,
  type Grant,
  SMALL_BYTES,
  type ToDestination,
  type ToSource,
} from './messages.ts';
import type { RdmaMigration } from './migration.ts';
import type { RdmaNic } from './nic.ts';
import type { Chunk, QueuePair } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

const COMMIT_US: readonly [number, number] = [500, 5_000];

export interface DestinationContext {
  readonly tcp: SimTcp;
  readonly nic: RdmaNic;
  readonly watch: RdmaWatch;
  readonly migrationByNumber: (number: number) => RdmaMigration;
  readonly resumed: (migration: RdmaMigration) => void;
  readonly nextSession: () => number;
}

export class DestinationAgent {
  readonly #host: SimHost;
  readonly #context: DestinationContext;
  #session: DestinationSession | null = null;

  constructor(host: SimHost, context: DestinationContext) {
    this.#host = host;
    this.#context = context;
    context.tcp.listen(host, CONTROL_PORT, (end) => {
      end.subscribe((event) => this.#onUnidentifiedConnection(end, event));
    });
  }

  /**
   * Handles events of any connection. A reconnecting source gets its new session only once the old
   * session can no longer write to memory.
   */
  #onUnidentifiedConnection(end: TcpEnd, event: TcpEvent): void {
    const session = this.#session;
    if (session?.end === end) return session.on(event);
    if (event.type !== 'data') return;
    const message = event.data as ToDestination;
    if (event.damaged || message.type !== 'hello') return end.abort();
    const migration = this.#context.migrationByNumber(message.move);
    const begin = (): void => {
      if (!end.isOpen) return;
      this.#session = new DestinationSession(this.#host, this.#context, end, migration);
    };
    if (session === null) return begin();
    session.end.abort();
    session.over(begin);
  }
}

class DestinationSession {
  readonly end: TcpEnd;
  readonly #host: SimHost;
  readonly #context: DestinationContext;
  readonly #migration: RdmaMigration;
  readonly #core: LinkReceiveCore;
  readonly #refusals = new RefusalLog();
  /** The queue pairs by path. An entry stays until the NIC has finished destroying it. */
  readonly #pairs = new Map<number, QueuePair>();
  readonly #number: number;
  #key: RdmaRegion;
  #paths = 0;
  #isSourceFrozen = false;
  #isOver = false;

  constructor(host: SimHost, context: DestinationContext, end: TcpEnd, migration: RdmaMigration) {
    this.#host = host;
    this.#context = context;
    this.end = end;
    this.#migration = migration;
    this.#number = context.nextSession();
    const random = host.random('session');
    const slots = random.between(2, 8);
    const windowBytes = slots * CHUNK_BYTES;
    this.#core = new LinkReceiveCore(windowBytes, migration.destination.pageCount);
    context.watch.opens(this.#number, migration.destination, slots);
    this.#key = context.nic.register(migration.destination, this.#number);
    if (migration.isCommitted) {
      this.#send({ type: 'committed' });
      return;
    }
    const grants = Array.from({ length: random.between(1, 4) }, () => this.#grant());
    this.#send({ type: 'welcome', session: this.#number, windowBytes, grants });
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
        if (!this.#isSourceFrozen) this.#send({ type: 'grant', grant: this.#grant() });
        return;
      case 'pathAsk':
        // Destroy the queue pair first. The source repeats its question, and then gets `pathGone`.
        if (this.#pairs.has(message.path)) return this.#destroy(message.path);
        return this.#send({ type: 'pathGone', path: message.path });
      case 'copy':
        return this.#take(message.chunk, false);
      case 'frozen':
        return this.#onSourceFrozen();
    }
  }

  /** Ends the session. After `done` is called, none of its writes reaches memory. */
  over(done: () => void): void {
    this.#isOver = true;
    this.#revoke(done);
    for (const path of this.#pairs.keys()) this.#destroy(path);
  }

  #send(message: ToSource): void {
    this.end.send(message, SMALL_BYTES, message.type);
  }

  #grant(): Grant {
    this.#paths += 1;
    const path = this.#paths;
    const pair = this.#context.nic.queuePair();
    pair.onEvent = (event) => {
      if (event.type !== 'rung') return this.#destroy(path);
      pair.postReceive();
      this.#take(event, true);
    };
    pair.toInit();
    this.#pairs.set(path, pair);
    if (!this.#key.isRegistered) {
      this.#key = this.#context.nic.register(this.#migration.destination, this.#number);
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
        else this.#writePage(seq, page, versions[index] as number);
      }
      this.#core.markWritten(seq);
      this.#context.watch.credits.onWritten(this.#number, seq);
    }
    // Send the acknowledgement before its refusals, as can happen when they use different streams.
    this.#send({ type: 'ack', ack: this.#core.ack(), refused: this.#refusals.total() });
    const unreportedRefusals = this.#refusals.tell();
    if (unreportedRefusals !== null) this.#send({ type: 'refused', ...unreportedRefusals });
  }

  #takeWritten(seq: number, page: number, told: number): void {
    if (this.#migration.destination.read(page) === told && this.#core.admitPage(page, seq)) return;
    this.#host.world.sometimes('a page changed between its digest and the card');
    this.#refusals.add(page);
  }

  #writePage(seq: number, page: number, version: number): void {
    if (!this.#core.admitPage(page, seq)) return;
    this.#context.watch.writes.placed(this.#key, page, version);
    this.#migration.destination.place(page, version);
  }

  #destroy(path: number): void {
    const pair = this.#pairs.get(path);
    if (pair === undefined || pair.isDestroyed) return;
    this.#context.nic.destroy(pair, () => this.#pairs.delete(path));
    this.#send({ type: 'closed', path });
  }

  /**
   * Deregisters the memory key while queue pairs may still exist, as `PageReceiver::Revoke` does.
   */
  #revoke(done: () => void): void {
    this.#context.nic.deregister(this.#key, () => {
      this.#context.watch.writes.revoked(this.#number);
      done();
    });
  }

  #onSourceFrozen(): void {
    this.#isSourceFrozen = true;
    this.#revoke(() => this.#commit());
  }

  #commit(): void {
    this.#host.after(this.#host.random('commit').between(...COMMIT_US), 'commit', () => {
      if (this.#isOver) return;
      this.#migration.isCommitted = true;
      this.#context.watch.pageWrites.resumes(this.#migration);
      this.#context.resumed(this.#migration);
      this.#send({ type: 'committed' });
    });
  }
}
