/** Converts pino's JSON log lines to human-readable ones. */
import { levels } from 'pino';

/**
 * Fields that are not listed in the parentheses at the end of a line, because they are printed at
 * its start or, like pid and hostname, not at all.
 */
const TOLD_FIRST: ReadonlySet<string> = new Set([
  'level',
  'time',
  'pid',
  'hostname',
  'node',
  'msg',
]);
const WORDS: Readonly<Record<string, string>> = { warn: 'warning', fatal: 'FATAL', error: 'ERROR' };

interface LoggedError {
  readonly code?: unknown;
  readonly message?: unknown;
  readonly hint?: unknown;
  readonly stack?: unknown;
}

/** A line that pino did not write, such as a crash message, only has its control characters escaped. */
export function logLineForPeople(line: string): string {
  const record = parse(line);
  if (record === null) return printable(line);
  const { level, time, node, msg, err, ...rest } = record;
  const fields = Object.entries(rest).filter(([name]) => !TOLD_FIRST.has(name));
  const facts = fields.map(([name, value]) => `${name} ${plain(value)}`).join(', ');
  const label = levels.labels[Number(level)] ?? '';
  const words = [
    new Date(Number(time)).toTimeString().slice(0, 8),
    ...(label === 'info' ? [] : [WORDS[label] ?? label]),
    `${plain(node)}:`,
    plain(msg ?? ''),
    ...(facts === '' ? [] : [`(${facts})`]),
  ];
  return printable(words.join(' ') + (err === undefined ? '' : describeError(err as LoggedError)));
}

function parse(line: string): Record<string, unknown> | null {
  try {
    const record = JSON.parse(line) as Record<string, unknown> | null;
    return typeof record === 'object' && record !== null && 'level' in record ? record : null;
  } catch {
    return null;
  }
}

/** A coded error is shown with its hint. Any other error is shown with its stack. */
function describeError({ code, message, hint, stack }: LoggedError): string {
  if (typeof code !== 'string') return `: ${plain(stack ?? message)}`;
  return `: ${code}: ${plain(message)}${hint ? `\n  ${plain(hint)}` : ''}`;
}

function plain(value: unknown): string {
  if (typeof value === 'string') return value;
  if (Array.isArray(value)) return value.map(plain).join(' ');
  return JSON.stringify(value) ?? '';
}

/**
 * Escapes control characters. VM and peer names are untrusted, and must not inject terminal escape
 * sequences.
 */
function printable(text: string): string {
  return text.replace(/[^\P{Cc}\n\t]/gu, (character) => {
    return `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
  });
}
