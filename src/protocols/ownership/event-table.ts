/**
 * The cluster's latest events, from data format 6 on. The table has its own bounds, so it never
 * refuses an event and takes nothing from the documents' quota.
 */

import type { ClusterEvent, EventNote, EventQuery } from '../../ports/events.ts';
import { ByteReader, ByteWriter } from './bytes.ts';
import { readEventNote, writeEventNote } from './event-codec.ts';

export const EVENTS_MAX = 8192;
/** A VM or host that flaps replaces its own oldest events, and not those of the others. */
export const EVENTS_PER_SUBJECT_MAX = 256;
/** More than a forced recovery can have lost, so that no id is ever used twice. */
const IDS_SKIPPED_BY_RECOVERY = 1_000_000;

const BLANK_EVENT: ClusterEvent = {
  id: 0,
  atMs: 0,
  kind: 'start',
  result: 'done',
  vm: null,
  host: null,
  from: null,
  by: null,
  via: 'agent',
  reason: null,
  planId: null,
  detail: null,
  epoch: 0,
  migrationId: null,
  beganAtMs: 0,
  memoryBytes: 0,
};

type Subject = Pick<EventNote, 'vm' | 'host'>;

export class EventTable {
  #lastId = 0;
  /** Oldest first. An event never changes, so it is encoded once for all snapshots. */
  #encodingByEvent = new Map<ClusterEvent, Uint8Array>();
  #eventsBySubject = new Map<string, ClusterEvent[]>();

  get lastId(): number {
    return this.#lastId;
  }

  /** Oldest first. */
  list({ vm, kinds, after = 0, limit = EVENTS_MAX }: EventQuery = {}): readonly ClusterEvent[] {
    const events = vm === undefined ? [...this.#encodingByEvent.keys()] : this.about({ vm });
    const matching = events.filter(({ id, kind }) => id > after && (kinds?.includes(kind) ?? true));
    return matching.slice(Math.max(0, matching.length - limit));
  }

  about(subject: Subject): readonly ClusterEvent[] {
    return this.#eventsBySubject.get(keyOf(subject)) ?? [];
  }

  add(note: EventNote): void {
    this.#lastId += 1;
    const encoding = writeEventNote(new ByteWriter().number(this.#lastId), note).finish();
    // Read back, so that a replica holds the same shortened texts with and without a snapshot.
    this.#readEvent(new ByteReader(encoding));
  }

  skipIdsForRecovery(): void {
    this.#lastId += IDS_SKIPPED_BY_RECOVERY;
  }

  write(writer: ByteWriter): void {
    writer.number(this.#lastId);
    writer.list([...this.#encodingByEvent.values()], (encoding) => writer.append(encoding));
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null): void {
    this.#lastId = reader?.number() ?? 0;
    this.#encodingByEvent = new Map();
    this.#eventsBySubject = new Map();
    reader?.list(() => this.#readEvent(reader));
  }

  #readEvent(reader: ByteReader): void {
    const [event, encoding] = reader.readWithRawBytes((): ClusterEvent => {
      const id = reader.number();
      const { isSilent: _, ...fields } = readEventNote(reader);
      return { ...BLANK_EVENT, ...fields, id };
    });
    const siblings = this.#eventsBySubject.get(keyOf(event)) ?? [];
    this.#eventsBySubject.set(keyOf(event), siblings);
    siblings.push(event);
    this.#encodingByEvent.set(event, encoding);
    if (siblings.length > EVENTS_PER_SUBJECT_MAX) this.#dropOldestAbout(event);
    if (this.#encodingByEvent.size <= EVENTS_MAX) return;
    const [oldest = event] = this.#encodingByEvent.keys();
    this.#dropOldestAbout(oldest);
  }

  #dropOldestAbout(subject: Subject): void {
    const siblings = this.#eventsBySubject.get(keyOf(subject)) ?? [];
    const oldest = siblings.shift();
    if (oldest !== undefined) this.#encodingByEvent.delete(oldest);
    if (siblings.length === 0) this.#eventsBySubject.delete(keyOf(subject));
  }
}

function keyOf({ vm, host }: Subject): string {
  return vm ? `vm ${vm}` : `host ${host ?? ''}`;
}
