/** Files that a user names on the command line: a wrong path is wrong usage. */
import { readFileSync, writeFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';

export function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', `cannot read ${file}: ${String(cause)}`, { cause });
  }
}

/** Appending nothing (`flag: 'a'`) tries a path before long work, and spares an older file. */
export function writeText(file: string, text: string, flag: 'w' | 'a' = 'w'): void {
  try {
    writeFileSync(file, text, { flag });
  } catch (cause) {
    const hint = 'Name a file in a folder that exists and that this user may write.';
    throw new DwcpError('ERR_DWCP_USAGE', `cannot write ${file}: ${String(cause)}`, {
      cause,
      hint,
    });
  }
}
