/** Checks a cause that comes from a peer, and a note that comes from this host's disk. */

import { z } from 'zod';
import { EVENT_CHANNELS, EVENT_KINDS, type EventNote } from '../../ports/events.ts';
import type { KnownCause } from '../view/causes.ts';

/** The wire has no null, and the log shortens a long text. */
const text = z
  .string()
  .nullish()
  .transform((value) => value || null);
/** A later release may know more of them. */
const via = z.enum(EVENT_CHANNELS).catch('agent');

export const causeSchema: z.ZodType<KnownCause> = z.object({ via, by: text, reason: text });

export const eventNoteSchema: z.ZodType<EventNote> = z.object({
  kind: z.enum(EVENT_KINDS).default('stop'),
  atMs: z.int().positive(),
  via,
  by: text,
  reason: text,
});
