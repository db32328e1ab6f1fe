/** The recorder turns a run into rows: where each event happened, which event caused it, and what it changed. */
import type { SimEvent } from '../world/event-queue.ts';
import type { Fault } from '../world/fault-plan.ts';
import type { Scenario } from '../world/scenario.ts';
import type { SimHost, Witness, World } from '../world/world.ts';
import { describeFault } from './fault-text.ts';
import { formatPreview } from './preview.ts';

/** One field of a host's state has a new value; null: the field is gone. */
export type Change = readonly [lane: number, field: string, value: string | null];

export interface Row {
  readonly atUs: number;
  readonly kind: string;
  readonly actor: string;
  /** Index of the host or client; null for events of the world, such as faults. */
  readonly lane: number | null;
  /** Lane of a message's sender; null for other events. */
  readonly from: number | null;
  /** Index of the row that scheduled this row; null when that row was not kept. */
  readonly cause: number | null;
  text: string;
  /** The lanes that a fault hits, or that its end relieves. */
  targets?: readonly number[];
  isLost: boolean;
  readonly changes: Change[];
}

type Fields = Map<string, string>;

/**
 * Event kinds that happen at the sender, although their actor has the `sender>receiver` form of a
 * delivery.
 */
const SENDER_SIDE_EVENTS: ReadonlySet<string> = new Set(['retransmit', 'syn-retry']);

export class Recorder implements Witness {
  readonly rows: Row[] = [];
  /** The state of all hosts before the first row. */
  readonly initial: Change[] = [];
  lanes: readonly string[] = [];
  readonly #stateOf: Scenario['stateOf'];
  readonly #skippedEvents: number;
  readonly #causes = new WeakMap<SimEvent, number>();
  readonly #shown = new Map<SimHost, Fields>();
  /** States of actors by path, for scenarios without `stateOf`. */
  readonly #actors = new Map<SimHost, Fields>();
  #current: { readonly row: Row; readonly index: number; lostBefore: number } | null = null;

  constructor(stateOf: Scenario['stateOf'], skippedEvents: number) {
    this.#stateOf = stateOf;
    this.#skippedEvents = skippedEvents;
  }

  scheduled(event: SimEvent): void {
    if (this.#current !== null) this.#causes.set(event, this.#current.index);
  }

  begins(event: SimEvent, world: World): void {
    if (world.events <= this.#skippedEvents) return;
    if (this.rows.length === 0) {
      this.lanes = world.nodes.map(({ name }) => name);
      this.initial.push(...world.hosts.flatMap((host) => this.#changesOf(host)));
    }
    const { atUs, kind, actor, data } = event;
    const cause = this.#causes.get(event) ?? null;
    const text = data === null ? '' : formatPreview(data);
    const row = {
      atUs,
      kind,
      actor,
      ...this.#lanesOf(event),
      cause,
      text,
      isLost: false,
      changes: [],
    };
    this.#current = { row, index: this.rows.push(row) - 1, lostBefore: world.network.lost };
  }

  faulted(fault: Fault, world: World): void {
    if (this.#current !== null) Object.assign(this.#current.row, describeFault(fault, world));
  }

  lost(from: SimHost, to: SimHost, message: unknown): void {
    if (this.#current === null) return;
    const { row, index } = this.#current;
    this.#current.lostBefore += 1;
    this.rows.push({
      atUs: row.atUs,
      kind: 'lost',
      actor: `${from.name}>${to.name}`,
      lane: to.index,
      from: from.index,
      cause: index,
      text: formatPreview(message),
      isLost: true,
      changes: [],
    });
  }

  handled(host: SimHost, path: string, message: unknown, state: unknown): void {
    if (this.#current !== null) this.#current.row.text = formatPreview(message);
    if (this.#stateOf !== undefined) return;
    this.#actors.set(host, (this.#actors.get(host) ?? new Map()).set(path, formatPreview(state)));
  }

  ended(world: World): void {
    for (const host of this.#actors.keys()) if (!host.up) this.#actors.delete(host);
    if (this.#current === null) return;
    const { row, lostBefore } = this.#current;
    this.#current = null;
    row.isLost = row.from !== null && world.network.lost > lostBefore;
    // A host's event changes only that host. Faults and clients may change any host.
    const own = world.hosts[row.lane ?? -1];
    for (const host of own === undefined ? world.hosts : [own]) {
      row.changes.push(...this.#changesOf(host));
    }
  }

  #lanesOf({ kind, actor, owner }: SimEvent): Pick<Row, 'lane' | 'from'> {
    const [first = null, second = null] = actor.split('>').map((part) => {
      const lane = this.lanes.indexOf(/^[\w-]*/.exec(part)?.[0] ?? '');
      return lane < 0 ? null : lane;
    });
    const ownLane = (owner as SimHost | null)?.index;
    if (second === null || SENDER_SIDE_EVENTS.has(kind))
      return { lane: ownLane ?? first, from: null };
    // The reply to a connection attempt is labelled `dialler>target`, but travels to the dialler.
    return ownLane === first ? { lane: first, from: second } : { lane: second, from: first };
  }

  #changesOf(host: SimHost): Change[] {
    const before: Fields = this.#shown.get(host) ?? new Map();
    const now = this.#fieldsOf(host);
    this.#shown.set(host, now);
    return [...new Set([...before.keys(), ...now.keys()])]
      .filter((field) => before.get(field) !== now.get(field))
      .map((field) => [host.index, field, now.get(field) ?? null]);
  }

  #fieldsOf(host: SimHost): Fields {
    if (!host.up) return new Map([['machine', 'down']]);
    const stateEntries = Object.entries(this.#stateOf?.(host) ?? {});
    return new Map([
      ['machine', host.paused ? 'paused' : 'up'],
      ...(this.#actors.get(host) ?? []),
      ...stateEntries.map(([field, value]) => [field, formatPreview(value)] as const),
    ]);
  }
}
