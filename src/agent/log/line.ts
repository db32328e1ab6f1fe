/** Converts pino's JSON log lines to sentences, for a terminal, a file or the journal. */
import { levels } from 'pino';
import { isJsonObject, readJson } from '../../util/input/json.ts';

/** Fields that are not listed in the parentheses after a sentence. */
const HIDDEN_FIELDS: ReadonlySet<string> = new Set([
  ...['level', 'time', 'pid', 'hostname', 'node'],
  // Tags by which programs filter the JSON.
  ...['what', 'audit', 'group'],
]);
/** syslog's priority for each of pino's levels. */
const SYSLOG_PRIORITIES: Readonly<Record<string, number>> = {
  fatal: 2,
  error: 3,
  warn: 4,
  info: 6,
};
const SYSLOG_DEBUG_PRIORITY = 7;
/** journald splits a line at 48 KiB, and would read a priority at the start of the rest. */
const JOURNAL_LINE_LENGTH_MAX = 12_000;
const LEVEL_LABELS: Readonly<Record<string, string>> = {
  warn: 'warning',
  fatal: 'FATAL',
  error: 'ERROR',
};

interface LoggedError {
  readonly code?: unknown;
  readonly message?: unknown;
  readonly hint?: unknown;
  readonly stack?: unknown;
}

/** A line that pino did not write, such as a crash message, only has its control characters escaped. */
export function humanReadableLogLine(line: string): string {
  const record = parseLogRecord(line);
  if (record === null) return escapeControlChars(line);
  const level = levelOf(record);
  const segments = [
    new Date(Number(record['time'])).toTimeString().slice(0, 8),
    ...(level === 'info' ? [] : [LEVEL_LABELS[level] ?? level]),
    `${formatValue(record['node'])}:`,
    formatLogMessage(record),
  ];
  // Only the first line of a record starts at the margin, so that no text can pose as a record.
  return escapeControlChars(segments.join(' ')).replace(/\n(?! )/g, '\n  ');
}

/** Exactly one line. journald takes off the priority at its start, and adds the time and the host. */
export function logLineForJournal(line: string, format: 'text' | 'json'): string {
  const record = parseLogRecord(line) ?? { msg: line };
  const level = levelOf(record);
  // Refusals and faults that the node survives are logged at "info", with their error code.
  const priority =
    SYSLOG_PRIORITIES[level === 'info' && record['code'] ? 'warn' : level] ?? SYSLOG_DEBUG_PRIORITY;
  if (format === 'json') {
    return `<${priority}>${line.length > JOURNAL_LINE_LENGTH_MAX ? line.replaceAll('<', '\\u003c') : line}`;
  }
  const text = escapeControlChars(formatLogMessage(record)).replace(/\n\s*/g, ' | ');
  return `<${priority}>${text.slice(0, JOURNAL_LINE_LENGTH_MAX)}`;
}

function levelOf(record: Record<string, unknown>): string {
  return levels.labels[Number(record['level'])] ?? 'info';
}

function formatLogMessage({ vm, msg, err, hint, ...rest }: Record<string, unknown>): string {
  const extraFields = Object.entries(rest)
    .filter(([name, value]) => !HIDDEN_FIELDS.has(name) && value !== null)
    .map(([name, value]) => `${name} ${formatValue(value)}`);
  return [
    vm ? `VM "${formatValue(vm)}": ` : '',
    formatValue(msg ?? ''),
    extraFields.length === 0 ? '' : ` (${extraFields.join(', ')})`,
    err ? describeError(err) : '',
    hint ? `\n  ${formatValue(hint)}` : '',
  ].join('');
}

function parseLogRecord(line: string): Record<string, unknown> | null {
  const record = readJson(line);
  return isJsonObject(record) && 'level' in record ? record : null;
}

/** A coded error is shown with its hint. Any other error is shown with its stack. */
function describeError({ code, message, hint, stack }: LoggedError): string {
  if (typeof code !== 'string') return `: ${formatValue(stack ?? message)}`;
  return `: ${code}: ${formatValue(message)}${hint ? `\n  ${formatValue(hint)}` : ''}`;
}

function formatValue(value: unknown): string {
  if (typeof value === 'string') return value;
  if (Array.isArray(value)) return value.map(formatValue).join(' ');
  return JSON.stringify(value) ?? '';
}

/**
 * Escapes control characters. VM and peer names are untrusted, and must not inject terminal escape
 * sequences.
 */
function escapeControlChars(text: string): string {
  return text.replace(/[^\P{Cc}\n\t]/gu, (character) => {
    return `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
  });
}
