import { assert } from '../../src/util/assert.ts';

/** Something that happens at one instant. Cancelled events keep their place and are skipped. */
export interface SimEvent {
  readonly atUs: number;
  /** Order of scheduling: the tie-breaker that makes the order total. */
  readonly sequence: number;
  /** `deliver`, `timer`, `disk`, `turn`, `fault`, ... */
  readonly kind: string;
  readonly actor: string;
  readonly data: unknown;
  readonly run: (event: SimEvent) => void;
  /** An extra argument for `run`. One function then serves many events, without a closure for each. */
  readonly context: unknown;
  /** The host whose crash cancels this event. */
  readonly owner: EventOwner | null;
  readonly incarnation: number;
  cancelled: boolean;
}

/** The incarnation of events that survive a crash, such as a packet on its way. */
export const ANY_INCARNATION = 0;

/** An event's view of its host. */
export interface EventOwner {
  readonly incarnation: number;
  readonly paused: boolean;
  /** Keeps an event of a paused host until it resumes. */
  hold(event: SimEvent): void;
}

const SOON_US = 1_000;

/**
 * A world's event queue, ordered by (time, sequence). Most events are due within microseconds, so
 * they get their own small heap, apart from the hundreds of timers and planned faults.
 */
export class EventQueue {
  readonly #soon = new EventHeap<SimEvent>();
  readonly #later = new EventHeap<SimEvent>();
  #poppedUs = 0;

  peek(): SimEvent | null {
    return this.#first().peek();
  }

  push(event: SimEvent): void {
    (event.atUs - this.#poppedUs < SOON_US ? this.#soon : this.#later).push(event);
  }

  pop(): SimEvent {
    const event = this.#first().pop();
    this.#poppedUs = event.atUs;
    return event;
  }

  #first(): EventHeap<SimEvent> {
    const soon = this.#soon.peek();
    const later = this.#later.peek();
    return soon !== null && (later === null || before(soon, later)) ? this.#soon : this.#later;
  }
}

type Scheduled = Pick<SimEvent, 'atUs' | 'sequence'>;

/** A heap with four children per node. */
export class EventHeap<Event extends Scheduled> {
  readonly #heap: Event[] = [];

  peek(): Event | null {
    return this.#heap[0] ?? null;
  }

  push(event: Event): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parentAt = (at - 1) >> 2;
      const parent = heap[parentAt] as Event;
      if (!before(event, parent)) break;
      heap[at] = parent;
      at = parentAt;
    }
    heap[at] = event;
  }

  pop(): Event {
    const heap = this.#heap;
    const first = heap[0];
    assert(first !== undefined, 'an event to take');
    const last = heap.pop() as Event;
    const length = heap.length;
    if (length === 0) return first;
    let at = 0;
    for (;;) {
      const childAt = at * 4 + 1;
      if (childAt >= length) break;
      let bestAt = childAt;
      let best = heap[childAt] as Event;
      const end = Math.min(childAt + 4, length);
      for (let other = childAt + 1; other < end; other += 1) {
        const candidate = heap[other] as Event;
        if (before(candidate, best)) {
          best = candidate;
          bestAt = other;
        }
      }
      if (!before(best, last)) break;
      heap[at] = best;
      at = bestAt;
    }
    heap[at] = last;
    return first;
  }
}

function before(a: Scheduled, b: Scheduled): boolean {
  return a.atUs < b.atUs || (a.atUs === b.atUs && a.sequence < b.sequence);
}
