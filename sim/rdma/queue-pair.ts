/**
 * A reliable-connected queue pair. The NIC works independently of the process: posted writes are
 * sent and placed whatever the agent does. Memory is read when a write is sent, not when it is
 * posted. A write in flight is still placed after its sender has entered ERROR, so only the
 * receiving end can stop it.
 */
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { SimEvent } from '../world/event-queue.ts';
import type { SimHost } from '../world/world.ts';
import {
  mayModify,
  mayPostReceive,
  mayPostSend,
  type QueuePairState,
  responds,
} from './queue-pair-state.ts';
import type { RdmaRegion } from './region.ts';

/** One work request of a send queue. */
export type Work =
  | {
      readonly type: 'write';
      readonly from: RdmaRegion;
      readonly to: RdmaRegion;
      readonly page: number;
      readonly seq: number;
    }
  /** The doorbell that ends a chunk: a signalled write with immediate data. */
  | ({ readonly type: 'ring' } & Chunk);

export type WorkStatus = 'ok' | 'flushed' | 'retriesExhausted' | 'receiverNotReady' | 'accessError';

/** Completions and asynchronous events for the process, in the order of this queue pair. */
export type QueuePairEvent =
  | { readonly type: 'completed'; readonly work: Work; readonly status: WorkStatus }
  | ({ readonly type: 'rung' } & Chunk)
  | { readonly type: 'broken' }
  /** The queue pair is in ERROR, and all its work requests have completed. */
  | { readonly type: 'flushed' };

/** Reports a NIC's memory accesses to the checkers. */
export interface NicObserver {
  /** Called when the NIC reads from `region` to send a write. */
  left(region: RdmaRegion): void;
  placed(region: RdmaRegion, page: number, version: number, seq: number): void;
}

/** A NIC's physical link, which all its queue pairs share. */
export interface Wire {
  lastArrivalUs: number;
}

interface Posted {
  readonly work: Work;
  readonly psn: number;
}

const HEADER_BYTES = 64;
const RETRY_US = 60_000;
const RETRIES_MAX = 7;
const NOT_READY_US = 2_000;
const PLACE_US: readonly [number, number] = [0, 5];
/** The chance that a write is placed late, as when the memory bus is busy. */
const PLACE_LATE_PERMYRIAD = 300;
const PLACE_LATE_US: readonly [number, number] = [500, 8_000];
const COMPLETE_US: readonly [number, number] = [1, 150];
const ON_WIRE_MAX = 16;
const HELD_PERMYRIAD = 30;
/** How long a switch holds a packet. The maximum exceeds the time that all retries take. */
const HELD_US: readonly [number, number] = [20_000, 1_000_000];
/** A switch drops packets that would have to wait longer. */
const QUEUE_US = 200_000;

export class QueuePair {
  readonly number: number;
  readonly host: SimHost;
  state: QueuePairState = 'RESET';
  onEvent: ((event: QueuePairEvent) => void) | null = null;
  readonly #observer: NicObserver;
  readonly #wire: Wire;
  #peer: QueuePair | null = null;
  /** The uncompleted work requests, oldest first. The first `#onWire` of them have been sent. */
  readonly #sendQueue: Posted[] = [];
  #onWire = 0;
  #nextPsn = 0;
  #lastArrivalUs = 0;
  #retries = 0;
  #notReady = 0;
  #timer: SimEvent | null = null;
  /** The next packet sequence number that the NIC expects to receive. */
  #expectedPsn = 0;
  #receives = 0;
  #lastPlacedUs = 0;
  #lastCompletedUs = 0;
  /** True once the process has ended or released the queue pair. */
  isDestroyed = false;

  constructor(host: SimHost, number: number, observer: NicObserver, wire: Wire) {
    this.#wire = wire;
    this.host = host;
    this.number = number;
    this.#observer = observer;
  }

  // ---- verbs --------------------------------------------------------------------------------------

  toInit(): void {
    this.#modify('INIT');
  }

  toRtr(peer: QueuePair): void {
    this.#modify('RTR');
    this.#peer = peer;
  }

  toRts(): void {
    this.#modify('RTS');
    this.#pump();
  }

  toError(): void {
    if (this.state === 'ERROR' || this.isDestroyed) return;
    this.#modify('ERROR');
    this.#flush();
  }

  postSend(works: readonly Work[]): void {
    assert(!this.isDestroyed && mayPostSend(this.state), `work is posted in ${this.state}`);
    for (const work of works) {
      this.#sendQueue.push({ work, psn: this.#nextPsn });
      this.#nextPsn += 1;
    }
    if (this.state === 'ERROR') this.#flush();
    else this.#pump();
  }

  postReceive(): void {
    assert(mayPostReceive(this.state), `a receive is posted in ${this.state}`);
    if (!this.isDestroyed) this.#receives += 1;
  }

  /** After `done`, this queue pair delivers no more writes. */
  destroy(done: () => void): void {
    this.#abandon();
    this.host.after(this.#untilLastPlacementUs() + 1, 'destroyed', done);
  }

  /** Destroys the queue pair, as the kernel does when its process exits. */
  processDied(): void {
    this.#abandon();
    this.onEvent = null;
  }

  /** Moves the queue pair to ERROR because of a failure, and tells the process. */
  breaks(): void {
    if (this.state === 'ERROR' || this.isDestroyed) return;
    this.#modify('ERROR');
    this.#emit({ type: 'broken' });
    this.#flush();
  }

  // ---- the sending NIC ----------------------------------------------------------------------------

  #pump(): void {
    const peer = this.#peer;
    if (peer === null) return;
    const { network } = this.host.world;
    while (this.state === 'RTS' && this.#onWire < Math.min(ON_WIRE_MAX, this.#sendQueue.length)) {
      const posted = this.#sendQueue[this.#onWire] as Posted;
      this.#onWire += 1;
      const { work } = posted;
      const version = this.#readNow(work);
      const bytes = work.type === 'write' ? PAGE_BYTES + HEADER_BYTES : HEADER_BYTES;
      const isFull = this.#wire.lastArrivalUs > this.host.world.nowUs + QUEUE_US;
      const arriveUs = isFull ? null : network.carry(this.host, peer.host, bytes);
      if (arriveUs !== null) {
        this.#wire.lastArrivalUs = arriveUs;
        const heldUs = this.#heldUs();
        this.#lastArrivalUs = Math.max(this.#lastArrivalUs, arriveUs + heldUs);
        this.#deliver(peer, this.#lastArrivalUs, 'packet', () =>
          peer.#onArrival(posted, version, this),
        );
      }
    }
    if (this.#timer === null && this.#onWire > 0) this.#scheduleRetry(RETRY_US);
  }

  /**
   * Draws an extra delay for a packet. Each queue pair has its own network path, on which a switch
   * may hold packets.
   */
  #heldUs(): number {
    const random = this.host.random('way');
    return random.chance(HELD_PERMYRIAD) ? random.between(...HELD_US) : 0;
  }

  #readNow(work: Work): number {
    if (work.type === 'ring') return 0;
    this.#observer.left(work.from);
    return work.from.memory.read(work.page);
  }

  #scheduleRetry(delayUs: number): void {
    const { world } = this.host;
    if (this.#timer !== null) this.#timer.cancelled = true;
    this.#timer = world.schedule(world.nowUs + delayUs, 'retry', this.#name, null, () => {
      this.#timer = null;
      this.#retransmit();
    });
  }

  /** Retransmits from the oldest unacknowledged work request on. */
  #retransmit(): void {
    if (this.state !== 'RTS' || this.#sendQueue.length === 0) return;
    this.#retries += 1;
    if (this.#retries > RETRIES_MAX) {
      this.host.world.sometimes('retries of a queue pair were exhausted');
      return this.#fail('retriesExhausted');
    }
    this.#onWire = 0;
    this.#pump();
  }

  #onAck(psn: number): void {
    if (this.state !== 'RTS' && this.state !== 'SQD') return;
    this.#retries = 0;
    if (this.#sendQueue[0]?.psn === undefined || this.#sendQueue[0].psn <= psn) this.#notReady = 0;
    while ((this.#sendQueue[0]?.psn ?? psn + 1) <= psn) {
      const { work } = this.#sendQueue.shift() as Posted;
      this.#onWire = Math.max(0, this.#onWire - 1);
      if (work.type !== 'ring') continue;
      const { world } = this.host;
      const peer = this.#peer as QueuePair;
      const isPlaced = peer.#lastPlacedUs < world.nowUs;
      world.sometimes('a completion came before its writes were there', !isPlaced);
      this.#emit({ type: 'completed', work, status: 'ok' });
    }
    if (this.#timer !== null) this.#timer.cancelled = true;
    this.#timer = null;
    this.#pump();
  }

  #peerNotReady(psn: number): void {
    if (this.state !== 'RTS' || this.#sendQueue.every((posted) => posted.psn !== psn)) return;
    this.#onAck(psn - 1);
    this.#notReady += 1;
    this.host.world.sometimes('a receiver was not ready');
    if (this.#notReady > RETRIES_MAX) return this.#fail('receiverNotReady');
    this.#onWire = Math.max(this.#onWire, 1);
    this.#scheduleRetry(NOT_READY_US);
  }

  #fail(status: WorkStatus): void {
    const first = this.#sendQueue.shift();
    if (first !== undefined) this.#emit({ type: 'completed', work: first.work, status });
    this.breaks();
  }

  /**
   * Completes all posted work as `flushed`, in order. That status does not reveal whether a write
   * arrived.
   */
  #flush(): void {
    if (this.#timer !== null) this.#timer.cancelled = true;
    this.#timer = null;
    const { world } = this.host;
    world.sometimes('work was flushed', this.#sendQueue.length > 0);
    for (const { work, psn } of this.#sendQueue.splice(0)) {
      const peer = this.#peer as QueuePair;
      const isDone = psn < peer.#expectedPsn;
      world.sometimes('a write was there and its completion says flushed', isDone);
      this.#emit({ type: 'completed', work, status: 'flushed' });
    }
    this.#onWire = 0;
    this.#receives = 0;
    this.#emit({ type: 'flushed' });
  }

  // ---- the receiving NIC --------------------------------------------------------------------------

  #onArrival({ work, psn }: Posted, version: number, from: QueuePair): void {
    const { world } = this.host;
    if (world.network.isCut(from.host, this.host)) return;
    if (this.isDestroyed || !responds(this.state)) {
      world.sometimes('a write met a queue pair that takes none');
      return;
    }
    if (psn > this.#expectedPsn) return;
    // A retransmission after a lost acknowledgement: acknowledge it again, but do not execute it
    // twice.
    if (psn < this.#expectedPsn)
      return this.#answer(from, () => from.#onAck(this.#expectedPsn - 1));
    if (work.type === 'write' && !work.to.isRegistered) {
      world.sometimes('a write met a key that was revoked');
      this.#answer(from, () => from.state === 'RTS' && from.#fail('accessError'));
      return this.breaks();
    }
    if (work.type === 'ring' && this.#receives === 0) {
      return this.#answer(from, () => from.#peerNotReady(psn));
    }
    this.#expectedPsn += 1;
    world.sometimes('a write landed whose queue pair had failed', from.state === 'ERROR');
    if (work.type === 'write') this.#place(work, version);
    else this.#onRing(work);
    this.#answer(from, () => from.#onAck(psn));
  }

  #place(work: Work & { readonly type: 'write' }, version: number): void {
    const { world } = this.host;
    const random = this.host.random('card');
    const isLate = random.chance(PLACE_LATE_PERMYRIAD);
    const delayUs = random.between(...(isLate ? PLACE_LATE_US : PLACE_US));
    this.#lastPlacedUs = Math.max(this.#lastPlacedUs, world.nowUs + delayUs);
    const { to, page, seq } = work;
    to.memory.busyUntilUs = Math.max(to.memory.busyUntilUs, this.#lastPlacedUs);
    world.schedule(this.#lastPlacedUs, 'place', this.#name, page, () => {
      this.#observer.placed(to, page, version, seq);
      to.memory.place(page, version);
    });
  }

  #onRing({ seq, pages, versions }: Work & { readonly type: 'ring' }): void {
    this.#receives -= 1;
    this.#emit({ type: 'rung', seq, pages, versions });
  }

  #answer(to: QueuePair, act: () => void): void {
    const { network } = this.host.world;
    const arriveUs = network.carry(this.host, to.host, HEADER_BYTES);
    if (arriveUs === null) return;
    this.#deliver(to, arriveUs, 'answer', () => {
      if (!network.isCut(this.host, to.host) && !to.isDestroyed) act();
    });
  }

  // -------------------------------------------------------------------------------------------------

  /** Delivers an event to the process, after all earlier placements and events. */
  #emit(event: QueuePairEvent): void {
    const { world } = this.host;
    if (this.isDestroyed) return;
    const delayUs = this.host.random('completions').between(...COMPLETE_US);
    const afterUs = Math.max(world.nowUs + delayUs, this.#lastCompletedUs, this.#lastPlacedUs);
    this.#lastCompletedUs = afterUs;
    this.host.after(afterUs - world.nowUs, event.type, () => {
      if (this.isDestroyed) return;
      this.onEvent?.(event);
    });
  }

  #untilLastPlacementUs(): number {
    return Math.max(0, this.#lastPlacedUs - this.host.world.nowUs);
  }

  #abandon(): void {
    if (this.#timer !== null) this.#timer.cancelled = true;
    this.isDestroyed = true;
    this.#sendQueue.length = 0;
    this.state = 'RESET';
  }

  /** Schedules a packet's arrival, which happens even if either process has paused or crashed. */
  #deliver(to: QueuePair, atUs: number, kind: string, run: () => void): void {
    const { world } = this.host;
    world.schedule(atUs, kind, `${this.#name}>${to.#name}`, null, run);
  }

  get #name(): string {
    return `${this.host.name}/qp-${this.number}`;
  }

  #modify(to: QueuePairState): void {
    assert(!this.isDestroyed && mayModify(this.state, to), `${this.state} goes to ${to}`);
    this.state = to;
  }
}

/**
 * A page's version represents its bytes in a TCP copy, and its digest in a doorbell (the write with
 * immediate data that ends a chunk).
 */
export interface Chunk {
  readonly seq: number;
  readonly pages: readonly number[];
  readonly versions: readonly number[];
}
