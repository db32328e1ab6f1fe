/**
 * Records what hosts have seen happen to their VMs, to each other and to the quorum. A report may
 * come late, twice, or from several hosts, and is still one event.
 */

import type { ClusterEvent, EventKind, EventNote } from '../../ports/events.ts';
import type { EventTable } from './event-table.ts';

type Rule = (events: EventTable, note: EventNote, reporter: string) => readonly EventNote[];

const RULE_BY_KIND: Readonly<Partial<Record<EventKind, Rule>>> = {
  pause: pauseEvents,
  resume: (_, note, host) => [{ ...note, host }],
  kill: killEvents,
  quorumLoss: quorumLossEvents,
  hostDown: (events, note) => (downEventOf(note.host ?? '', events) ? [] : [note]),
  hostUp: returnEvents,
};

/** Returns false if the note is no observation. */
export function recordObservation(events: EventTable, note: EventNote, reporter: string): boolean {
  const rule = note.kind && RULE_BY_KIND[note.kind];
  if (rule === undefined) return false;
  const isRepeat = events.about(note).some((e) => e.kind === note.kind && e.atMs === note.atMs);
  if (!isRepeat) for (const event of rule(events, note, reporter)) events.add(event);
  return true;
}

/** The event which says that the host went down, unless it has come back since. */
export function downEventOf(host: string, events: EventTable): ClusterEvent | undefined {
  const last = events.about({ host }).findLast(({ kind }) => ['hostDown', 'hostUp'].includes(kind));
  return last?.kind === 'hostDown' ? last : undefined;
}

/** An agent that died before it had stored a pause leaves the next one to find it again. */
function pauseEvents(events: EventTable, note: EventNote, host: string): readonly EventNote[] {
  const last = events.about(note).at(-1);
  const isKnown = last?.kind === 'pause' && last.host === host;
  return isKnown ? [] : [{ ...note, host }];
}

/** The end of a VM that its host still owned is a stop. */
function killEvents(events: EventTable, note: EventNote, host: string): readonly EventNote[] {
  const { epoch = 0 } = note;
  const ofVm = events.about(note);
  const wasTakenOver = ofVm.some(
    (event) => ['failover', 'claim'].includes(event.kind) && event.epoch === epoch + 1,
  );
  const hasEnded = ofVm.some(
    (event) => ['stop', 'kill'].includes(event.kind) && event.epoch === epoch,
  );
  return wasTakenOver && !hasEnded ? [{ ...note, host }] : [];
}

function quorumLossEvents(events: EventTable, note: EventNote): readonly EventNote[] {
  const { beganAtMs = 0, atMs = 0 } = note;
  const isKnown = events
    .about({})
    .some((loss) => loss.kind === 'quorumLoss' && loss.beganAtMs < atMs && beganAtMs < loss.atMs);
  return isKnown ? [] : [note];
}

/** `note.beganAtMs` is when the host says that it went down, if it did. */
function returnEvents(events: EventTable, note: EventNote, host: string): readonly EventNote[] {
  const { beganAtMs = 0, reason = null } = note;
  const back = { ...note, host };
  const down = downEventOf(host, events);
  if (down !== undefined)
    return [{ ...back, beganAtMs: down.atMs, reason: reason === down.reason ? null : reason }];
  if (beganAtMs === 0) return [];
  return [
    { kind: 'hostDown', host, atMs: beganAtMs, reason },
    { ...back, reason: null },
  ];
}
