/** Parses and formats deadlines and durations. */

import { DwcpError } from '../util/errors.ts';
import { parseDurationMs } from '../util/units.ts';

const TIME_OF_DAY_PATTERN = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/;
const DATE_TIME_PATTERN = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d/;

/**
 * Returns the milliseconds from `now` until a deadline, given as a local time of day (`18:00`, its
 * next occurrence), a duration (`1h30min`) or a date (`2027-03-01T18:00Z`). Throws `ERR_DWCP_USAGE`
 * for any other text and for a time in the past.
 */
export function parseMsUntilDeadline(text: string, now: Date, option = '--by'): number {
  const ms = parseDeadlineEpochMs(text, now) - now.getTime();
  if (ms > 0) return Math.ceil(ms);
  const what = Number.isNaN(ms) ? 'is not a valid time' : 'is not in the future';
  throw new DwcpError('ERR_DWCP_USAGE', `${option} "${text}" ${what}`, {
    hint: 'Write a time of day (18:00), a duration (90s, 1h30min) or a date and time (2027-03-01T18:00).',
  });
}

/** The value of `--cutover-at`, in milliseconds since 1970. */
export function parseCutoverEpochMs(text: string, now: Date = new Date()): number {
  return now.getTime() + parseMsUntilDeadline(text, now, '--cutover-at');
}

function parseDeadlineEpochMs(text: string, now: Date): number {
  const durationMs = parseDurationMs(text);
  if (durationMs !== null) return now.getTime() + durationMs;
  const parts = TIME_OF_DAY_PATTERN.exec(text)?.slice(1);
  if (parts === undefined) return DATE_TIME_PATTERN.test(text) ? Date.parse(text) : Number.NaN;
  const [hours = 0, minutes = 0, seconds = 0] = parts.map((part) => Number(part ?? 0));
  const deadlineDate = new Date(now);
  deadlineDate.setHours(hours, minutes, seconds, 0);
  return deadlineDate > now
    ? deadlineDate.getTime()
    : deadlineDate.setDate(deadlineDate.getDate() + 1);
}

/** Formats the local time `ms` after `now`, adding the date if it falls on another day. */
export function formatClockTimeAfter(now: Date, ms: number): string {
  const moment = new Date(now.getTime() + ms);
  const timeOfDay = moment.toTimeString().slice(0, 8).replace(/:00$/, '');
  const day = moment.toDateString();
  return day === now.toDateString() ? timeOfDay : `${timeOfDay} on ${day}`;
}
