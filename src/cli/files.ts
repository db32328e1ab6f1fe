/** Files that a user names on the command line: a wrong path is wrong usage. */
import { readFileSync, writeFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';

export function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (cause) {
    const hint = 'Check that the file exists and is readable by this user.';
    throw new DwcpError('ERR_DWCP_USAGE', `cannot read ${file}: ${String(cause)}`, { cause, hint });
  }
}

/** Appending nothing (`flag: 'a'`) tries a path before long work, and spares an older file. */
export function writeText(file: string, text: string, flag: 'w' | 'a' = 'w'): void {
  try {
    writeFileSync(file, text, { flag });
  } catch (cause) {
    const hint = 'Choose a directory that exists and is writable by this user.';
    throw new DwcpError('ERR_DWCP_USAGE', `cannot write ${file}: ${String(cause)}`, {
      cause,
      hint,
    });
  }
}
