/**
 * One end of a simulated TCP connection: a reliable byte stream in each direction, over a network
 * that may drop, delay or block packets. Lost segments are retransmitted with back-off until one
 * side gives up. A partition is silent: each end must notice it by itself, or stays half-open. An
 * end dies with its process, but segments in flight survive.
 */
import { assert } from '../../src/util/assert.ts';
import type { SimEvent } from '../world/event-queue.ts';
import type { SimHost } from '../world/world.ts';

export type TcpEvent =
  | { readonly type: 'data'; readonly data: unknown; readonly damaged: boolean }
  /** The peer closed its side. This event follows all of its data. */
  | { readonly type: 'ended' }
  /** The connection was reset, was refused or timed out. No more events follow. */
  | { readonly type: 'broken'; readonly errno: string }
  /** An acknowledgement freed space in the send buffer. */
  | { readonly type: 'writable' };

interface Segment {
  readonly bytes: number;
  readonly data: unknown;
  /** The segment's label in the trace. */
  readonly trace: unknown;
}

const RETRY_MIN_US = 200_000;
const RETRY_MAX_US = 1_600_000;
/** The limit mirrors `TCP_USER_TIMEOUT` of the real transports. */
const GIVE_UP_US = 15_000_000;
export const SEGMENT_OVERHEAD_BYTES = 66;
const END: unique symbol = Symbol('end of stream');
const KEEPALIVE_US = 3_000_000;

export class TcpEnd {
  /** Bulk streams have `SO_KEEPALIVE`. */
  hasKeepalive = false;
  readonly id: number;
  readonly host: SimHost;
  readonly remote: SimHost;
  /** All ends of the world. This one leaves the set when it closes. */
  readonly #ends: Set<TcpEnd>;
  readonly #incarnation: number;
  /** The direction's name in the trace. */
  readonly #label: string;
  #peer: TcpEnd | null = null;
  #listener: ((event: TcpEvent) => void) | null = null;
  /** Received events that the process has not taken yet, perhaps because it is paused. */
  readonly #inbox: TcpEvent[] = [];
  #draining = false;
  /** Unacknowledged segments, oldest first. The first `#onWire` of them are in flight. */
  #queue: Segment[] = [];
  #onWire = 0;
  #unackedBytes = 0;
  /** Delivered bytes whose acknowledgement is blocked by a cut return path. */
  #ackWaitsBytes = 0;
  #lastArrivalUs = 0;
  #generation = 0;
  #retry: SimEvent | null = null;
  #retryUs = RETRY_MIN_US;
  #stalledSinceUs: number | null = null;
  #closing = false;
  #open = true;

  constructor(ends: Set<TcpEnd>, id: number, host: SimHost, remote: SimHost) {
    this.#ends = ends;
    this.id = id;
    this.host = host;
    this.remote = remote;
    this.#incarnation = host.incarnation;
    this.#label = `${host.name}>${remote.name}`;
  }

  pairWith(peer: TcpEnd): void {
    this.#peer = peer;
  }

  /** Still able to send or to receive. */
  get isOpen(): boolean {
    return this.#open;
  }

  get unackedBytes(): number {
    return this.#unackedBytes;
  }

  subscribe(listener: (event: TcpEvent) => void): void {
    assert(this.#listener === null, 'a connection is subscribed once');
    this.#listener = listener;
    this.#drainLater();
  }

  send(data: unknown, bytes: number, trace: unknown): void {
    if (!this.#open || this.#closing) return;
    this.#push({ data, bytes, trace });
  }

  /** Closes gracefully: sent data still arrives, but the listener gets no more events. */
  close(): void {
    if (!this.#open || this.#closing) return;
    this.#listener = () => {};
    this.#push({ data: END, bytes: 0, trace: 'end' });
    this.#closing = true;
  }

  /** Drops the data in flight and sends a reset, which may be lost. */
  abort(): void {
    if (!this.#open) return;
    this.#shut();
    this.#sendReset();
    this.#awaitProbe();
  }

  /** Closes the connection as the kernel does after the process has exited. */
  orphaned(withReset: boolean): void {
    this.#listener = () => {};
    if (withReset) return this.abort();
    if (!this.#closing) this.#push({ data: END, bytes: 0, trace: 'end' });
    this.#closing = true;
  }

  /** Breaks this end only. The peer must notice by itself. */
  breakLocally(errno: string): void {
    if (!this.#open) return;
    this.#shut();
    this.#receive({ type: 'broken', errno });
    this.#awaitProbe();
  }

  /** An idle peer learns of this end's loss only by its keepalive. */
  #awaitProbe(): void {
    const peer = this.#peer;
    if (!peer?.hasKeepalive) return;
    const { world } = this.host;
    const probe = (): void => peer.breakLocally('ECONNRESET');
    world.schedule(world.nowUs + KEEPALIVE_US, 'keepalive', this.#label, null, probe);
  }

  #push(segment: Segment): void {
    this.#queue.push(segment);
    this.#unackedBytes += segment.bytes;
    this.#pump();
  }

  #pump(): void {
    const { world } = this.host;
    while (this.#open && this.#retry === null && this.#onWire < this.#queue.length) {
      const segment = this.#queue[this.#onWire] as Segment;
      const bytes = segment.bytes + SEGMENT_OVERHEAD_BYTES;
      const arriveUs = world.network.carry(this.host, this.remote, bytes);
      if (arriveUs === null) return this.#stall(false);
      this.#onWire += 1;
      this.#lastArrivalUs = Math.max(arriveUs, this.#lastArrivalUs);
      this.#schedule(this.#lastArrivalUs, segment.trace);
    }
  }

  #schedule(atUs: number, trace: unknown): void {
    const generation = this.#generation;
    const arrive = (): void => {
      if (generation === this.#generation) this.#arrive(trace);
    };
    this.host.world.schedule(atUs, 'segment', this.#label, trace, arrive);
  }

  /** Always delivers the oldest segment, so that reordered events cannot reorder the stream. */
  #arrive(trace: unknown): void {
    const { world } = this.host;
    const { network } = world;
    const generation = this.#generation;
    const held = network.waitsForClog(this.host, this.remote, () => {
      if (generation === this.#generation) this.#schedule(world.nowUs, trace);
    });
    if (held) return;
    if (network.isCut(this.host, this.remote)) {
      network.lost += 1;
      return this.#stall(true);
    }
    const segment = this.#queue.shift() as Segment;
    this.#onWire -= 1;
    const peer = this.#peer as TcpEnd;
    if (!peer.#open || peer.#isOrphan()) {
      // The peer's socket no longer exists, so its kernel answers with a reset.
      this.#shut();
      this.#schedulePeerReset();
      return;
    }
    if (network.isCut(this.remote, this.host)) {
      this.#ackWaitsBytes += segment.bytes;
      if (this.#retry === null) this.#stall(false);
    } else {
      this.#acknowledged(segment.bytes);
    }
    const damaged = network.damages(this.host, this.remote);
    if (segment.data === END) peer.#receive({ type: 'ended' });
    else peer.#receive({ type: 'data', data: segment.data, damaged });
    if (segment.data === END) this.#shut();
  }

  #isOrphan(): boolean {
    return !this.host.up || this.host.incarnation !== this.#incarnation;
  }

  #acknowledged(bytes: number): void {
    this.#unackedBytes -= bytes + this.#ackWaitsBytes;
    this.#ackWaitsBytes = 0;
    this.#stalledSinceUs = null;
    this.#retryUs = RETRY_MIN_US;
    if (!this.#closing) this.#receive({ type: 'writable' });
  }

  /** Schedules a retransmission, or gives up. `isAllLost` drops the segments in flight. */
  #stall(isAllLost: boolean): void {
    const { world } = this.host;
    if (isAllLost) {
      this.#generation += 1;
      this.#onWire = 0;
    }
    if (this.#retry !== null) return;
    this.#stalledSinceUs ??= world.nowUs;
    this.#retry = world.schedule(
      world.nowUs + this.#retryUs,
      'retransmit',
      this.#label,
      null,
      () => {
        this.#retry = null;
        if (!this.#open) return;
        this.#retryUs = Math.min(RETRY_MAX_US, this.#retryUs * 2);
        if (world.nowUs - (this.#stalledSinceUs ?? world.nowUs) > GIVE_UP_US) {
          return this.breakLocally('ETIMEDOUT');
        }
        const { network } = world;
        const mute = network.isCut(this.remote, this.host) || network.isCut(this.host, this.remote);
        if (this.#ackWaitsBytes > 0 && !mute) this.#acknowledged(0);
        else if (this.#ackWaitsBytes > 0) this.#stall(false);
        this.#pump();
      },
    );
  }

  #sendReset(): void {
    const peer = this.#peer as TcpEnd;
    const { world } = this.host;
    const arriveUs = world.network.carry(this.host, this.remote, SEGMENT_OVERHEAD_BYTES);
    if (arriveUs === null) return;
    world.schedule(arriveUs, 'rst', this.#label, null, () => {
      if (!world.network.isCut(this.host, this.remote)) peer.breakLocally('ECONNRESET');
    });
  }

  /** Reports the peer's reset after the return trip, or a time-out if the reset is lost. */
  #schedulePeerReset(): void {
    const { world } = this.host;
    const backUs = world.network.carry(this.remote, this.host, SEGMENT_OVERHEAD_BYTES);
    const atUs = backUs ?? world.nowUs + GIVE_UP_US;
    const label = `${this.remote.name}>${this.host.name}`;
    const errno = backUs === null ? 'ETIMEDOUT' : 'ECONNRESET';
    world.schedule(atUs, 'rst', label, null, () => this.#receive({ type: 'broken', errno }));
  }

  #receive(event: TcpEvent): void {
    if (this.#isOrphan()) return;
    this.#inbox.push(event);
    if (this.host.paused) return this.#drainLater();
    this.#drain();
  }

  #drainLater(): void {
    if (this.#draining || this.#inbox.length === 0) return;
    this.#draining = true;
    this.host.after(0, 'socket', () => {
      this.#draining = false;
      this.#drain();
    });
  }

  /** Delivers the inbox. Never runs inside a call that the listener made. */
  #drain(): void {
    if (this.#draining || this.#listener === null || this.#isOrphan()) return;
    for (let event = this.#inbox.shift(); event !== undefined; event = this.#inbox.shift()) {
      this.#listener(event);
    }
  }

  #shut(): void {
    this.#open = false;
    this.#generation += 1;
    if (this.#retry !== null) this.#retry.cancelled = true;
    this.#retry = null;
    this.#queue = [];
    this.#onWire = 0;
    this.#ends.delete(this);
  }
}
