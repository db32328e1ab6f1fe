/** Writes the agent's log to stderr, in the form that suits its reader. */
import { fstatSync } from 'node:fs';
import type { DestinationStream } from 'pino';
import type { LogFormat } from '../config-schema.ts';
import { humanReadableLogLine, logLineForJournal } from './line.ts';

/** How much may wait for a reader that has stopped reading. Further lines are dropped. */
const BACKLOG_BYTES_MAX = 2 ** 20;

/** A process inherits the variable even if its output goes elsewhere, so the inode must match. */
export function isJournalStream(fd: number): boolean {
  const { dev, ino } = fstatSync(fd, { bigint: true });
  return process.env['JOURNAL_STREAM'] === `${dev}:${ino}`;
}

/** A full disk, a closed pipe or a stalled journal loses lines, but never stops or blocks the agent. */
export function logDestination(format: LogFormat = 'auto'): DestinationStream {
  const { stderr } = process;
  const isText = format === 'auto' ? stderr.isTTY : format === 'text';
  const isJournal = isJournalStream(2);
  const convert = (line: string): string => {
    if (isJournal) return logLineForJournal(line, isText ? 'text' : 'json');
    return isText ? humanReadableLogLine(line) : line;
  };
  ignoreWriteErrors(stderr);
  return {
    write: (line) => {
      if (stderr.writableLength < BACKLOG_BYTES_MAX) stderr.write(`${convert(line.trimEnd())}\n`);
    },
  };
}

export function ignoreWriteErrors(stream: NodeJS.WriteStream): void {
  stream.off('error', ignore).on('error', ignore);
}

function ignore(): void {}
