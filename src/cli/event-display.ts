/** The cluster's events as rows of a table. */

import type { ClusterEvent } from '../ports/events.ts';
import { eventColumns } from '../protocols/events/wording.ts';
import { printable } from '../util/printable.ts';

export const EVENT_HEADER: readonly string[] = ['TIME', 'VM OR HOST', 'EVENT', 'BY', 'WHY'];

export function eventRow(event: ClusterEvent): readonly string[] {
  const { subject, what, by, why } = eventColumns(event);
  return [localTime(event.atMs), subject || '-', what, by || '-', why].map((text) =>
    printable(text, ' '),
  );
}

function localTime(atMs: number): string {
  const offsetMs = new Date(atMs).getTimezoneOffset() * 60_000;
  // Null for a time that is out of range.
  const text: string | null = new Date(atMs - offsetMs).toJSON();
  return atMs === 0 || text === null ? '-' : text.slice(0, 19).replace('T', ' ');
}
