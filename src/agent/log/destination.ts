/** Writes the agent's log to stderr, in the form that suits its reader. */
import { fstatSync } from 'node:fs';
import { type DestinationStream, pino } from 'pino';
import type { LogFormat } from '../config-schema.ts';
import { humanReadableLogLine, logLineForJournal } from './line.ts';

/** A process inherits the variable even if its output goes elsewhere, so the inode must match. */
export function isJournalStream(fd: number): boolean {
  const { dev, ino } = fstatSync(fd, { bigint: true });
  return process.env['JOURNAL_STREAM'] === `${dev}:${ino}`;
}

export function logDestination(format: LogFormat = 'auto'): DestinationStream {
  const stderr = pino.destination({ dest: 2, sync: true });
  const isText = format === 'auto' ? process.stderr.isTTY : format === 'text';
  const convertingStream = (convert: (line: string) => string): DestinationStream => ({
    write: (line) => void stderr.write(`${convert(line.trimEnd())}\n`),
  });
  if (isJournalStream(2))
    return convertingStream((line) => logLineForJournal(line, isText ? 'text' : 'json'));
  return isText ? convertingStream(humanReadableLogLine) : stderr;
}
