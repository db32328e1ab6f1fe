/** What an agent stores for the history, so that the next agent can record what it could not. */

import type { EventNote } from '../../ports/events.ts';
import { ByteReader, ByteWriter } from '../ownership/bytes.ts';
import { readEventNote, writeEventNote } from '../ownership/event-codec.ts';

/** The journal is stored this often even if nothing happens, so that a power cut has a time. */
export const SIGN_OF_LIFE_INTERVAL_MS = 60_000;

/** The index is the encoded byte. */
const DEPARTURES = ['none', 'agentStop', 'shutdown'] as const;

/** How the agent has said that it is about to end. */
export type Departure = (typeof DEPARTURES)[number];

export interface Outage {
  /** When this host last knew a leader, and that leader's term. */
  readonly beganAtMs: number;
  readonly term: number;
}

export interface HostJournal {
  readonly bootId: string;
  /** When the journal was stored. */
  readonly aliveAtMs: number;
  readonly departure: Departure;
  /** Null while this host has a quorum. */
  readonly outage: Outage | null;
  /** The pauses that have not ended. */
  readonly pauses: readonly EventNote[];
  /** The reports that the log has not answered, oldest first. */
  readonly unsent: readonly EventNote[];
}

export function encodeJournal(journal: HostJournal): Uint8Array {
  const writer = new ByteWriter().text(journal.bootId).number(journal.aliveAtMs);
  writer.byte(DEPARTURES.indexOf(journal.departure));
  writer.optional(journal.outage, ({ beganAtMs, term }) => writer.number(beganAtMs).number(term));
  for (const notes of [journal.pauses, journal.unsent])
    writer.list(notes, (note) => writeEventNote(writer, note));
  return writer.finish();
}

/** Null for bytes that `encodeJournal` never writes. */
export function decodeJournal(bytes: Uint8Array): HostJournal | null {
  const reader = new ByteReader(bytes);
  const journal = {
    bootId: reader.name(),
    aliveAtMs: reader.number(),
    departure: DEPARTURES[reader.byte()] ?? reader.markMalformed('none'),
    outage: reader.optional(() => ({ beganAtMs: reader.number(), term: reader.number() })),
    pauses: reader.list(() => readEventNote(reader)),
    unsent: reader.list(() => readEventNote(reader)),
  };
  return reader.isWhole ? journal : null;
}
