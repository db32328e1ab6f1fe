/** The encoding of a command's note. A stored event is a note with all of its fields. */

import { EVENT_CHANNELS, EVENT_KINDS, EVENT_RESULTS, type EventNote } from '../../ports/events.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';

const CHOICES = [
  ['kind', EVENT_KINDS],
  ['result', EVENT_RESULTS],
  ['via', EVENT_CHANNELS],
  ['isSilent', [true]],
] as const;
const TEXTS = ['vm', 'host', 'from', 'by', 'reason', 'planId', 'detail', 'migrationId'] as const;
const NUMBERS = ['atMs', 'epoch', 'beganAtMs', 'memoryBytes'] as const;

export function writeEventNote(writer: ByteWriter, note: EventNote): ByteWriter {
  for (const [field, choices] of CHOICES)
    writer.byte((choices as readonly unknown[]).indexOf(note[field]) + 1);
  for (const field of TEXTS) writer.text(note[field] ?? '');
  for (const field of NUMBERS) writer.optional(note[field] || null, (n) => writer.number(n));
  return writer;
}

/** An empty text and the number 0 are read as absent. */
export function readEventNote(reader: ByteReader): EventNote {
  const note: Record<string, unknown> = {};
  const keep = (field: string, value: unknown): void => {
    if (value) note[field] = value;
  };
  for (const [field, choices] of CHOICES) {
    const position = reader.byte();
    if (position > 0) keep(field, choices[position - 1] ?? reader.markMalformed(null));
  }
  for (const field of TEXTS) keep(field, reader.name());
  for (const field of NUMBERS)
    keep(
      field,
      reader.optional(() => reader.number()),
    );
  return note;
}
