/**
 * Three hosts of a fleet run `dwcp/crdt`. Each sends its deltas once, and occasionally stores and
 * sends its whole state. There are few keys and values, so that changes conflict.
 */
import type { Delta } from '../../src/protocols/crdt/delta.ts';
import { DotStore } from '../../src/protocols/crdt/dot-store.ts';
import { Replica } from '../../src/protocols/crdt/replica.ts';
import type { SimHost } from '../world/world.ts';
import { CHANGE_TYPES, type ChangeRequest, Changes, KEYS } from './changes.ts';
import { post } from './post.ts';

const SITES = 3;
const VALUES = 3;
const CHANGES_MAX = 150;
const TURN_MAX_US = 4_000_000;
const STATE_SHARE = 5;

/** `changes` tells the model which changes the delta holds. */
interface DeltaMessage {
  readonly delta: Delta;
  readonly changes: readonly number[];
}

/** One replica, from boot to crash. */
export interface Site {
  readonly id: string;
  readonly replica: Replica;
  readonly known: Set<number>;
  sum: number;
}

export class FleetReplicas {
  readonly changes: Changes = new Changes();
  /** Sites that have changed since a checker last read them. */
  readonly unread: Set<Site> = new Set();
  /** The expected and the actual list after each insert that has not been checked yet. */
  readonly inserts: { readonly meant: readonly number[]; readonly got: readonly number[] }[] = [];
  readonly #sites = new Map<string, Site>();
  readonly #stored = new Map<string, DeltaMessage>();

  boot(host: SimHost): void {
    if (host.index >= SITES) return;
    const id = `${host.name}.${host.incarnation}`;
    const replica = new Replica(new DotStore(id, () => host.clock.nowUs() / 1_000), []);
    const site: Site = { id, replica, known: new Set(), sum: 0 };
    this.#sites.set(host.name, site);
    const merge = ({ delta, changes }: DeltaMessage): void => {
      replica.merge(delta);
      for (const change of changes) site.known.add(change);
      this.unread.add(site);
    };
    const stored = this.#stored.get(host.name);
    if (stored !== undefined) merge(stored);
    host.on('crdt', merge);
    this.#turnLater(host, site);
  }

  areEqual(): boolean {
    const texts = [...this.#sites.values()].map(({ replica }) => JSON.stringify(replica.state()));
    return new Set(texts).size <= 1;
  }

  #turnLater(host: SimHost, site: Site): void {
    const random = host.random('crdt');
    host.after(random.below(TURN_MAX_US), 'crdt', () => {
      if (random.below(STATE_SHARE) === 0) {
        const deltaMessage = { delta: site.replica.state(), changes: [...site.known] };
        this.#stored.set(host.name, deltaMessage);
        this.#send(host, deltaMessage);
      } else if (this.changes.count < CHANGES_MAX) this.#send(host, this.#change(host, site));
      this.#turnLater(host, site);
    });
  }

  #send(host: SimHost, deltaMessage: DeltaMessage): void {
    for (const to of this.#sites.keys()) if (to !== host.name) post(host, to, 'crdt', deltaMessage);
  }

  #change(host: SimHost, site: Site): DeltaMessage {
    const random = host.random('crdt');
    const type = CHANGE_TYPES[random.below(CHANGE_TYPES.length)] ?? 'add';
    const key = KEYS[random.below(KEYS.length)] ?? 'x';
    const [request, delta] = this.#perform(site, { type, key, value: random.below(VALUES) });
    const change = this.changes.make(request, site.known);
    site.known.add(change);
    this.unread.add(site);
    return { delta, changes: [change] };
  }

  /**
   * Applies a drawn change. Returns the change as applied, and its delta. For a list, the drawn
   * value is the position.
   */
  #perform(site: Site, drawn: ChangeRequest): readonly [ChangeRequest, Delta] {
    const { type, key, value } = drawn;
    const map = site.replica.map(key);
    if (type === 'add' || type === 'delete') return [drawn, map.set('set')[type](value)];
    if (type === 'write') return [drawn, map.register('register').set(value)];
    if (type === 'erase') return [drawn, site.replica.delete(key)];
    if (type === 'count') {
      site.sum += value;
      return [{ type, key: site.id, value: site.sum }, site.replica.counter('count').add(value)];
    }
    const list = site.replica.list<number>('list');
    const before = list.values;
    const cut = type === 'cut' ? before[value] : undefined;
    if (cut !== undefined) return [{ type, key: 'list', value: cut }, list.delete(value)];
    const [at, item] = [Math.min(value, before.length), this.changes.count];
    const delta = list.insert(at, item);
    this.inserts.push({ meant: before.toSpliced(at, 0, item), got: list.values });
    return [{ type: 'insert', key: 'list', value: item }, delta];
  }
}
