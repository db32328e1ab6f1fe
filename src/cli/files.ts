/** Reads and writes files named on the command line. A bad path is reported as a usage error. */
import { readFileSync, writeFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';

const ENCODINGS_BY_BOM: Readonly<Record<string, string>> = { fffe: 'utf-16le', feff: 'utf-16be' };
const TOO_LARGE_CODES = ['ERR_STRING_TOO_LONG', 'ERR_FS_FILE_TOO_LARGE'];

/** Windows editors add a byte order mark, and PowerShell's `>` writes UTF-16. */
export function readText(file: string): string {
  try {
    const bytes = readFileSync(file);
    return new TextDecoder(ENCODINGS_BY_BOM[bytes.toString('hex', 0, 2)]).decode(bytes);
  } catch (cause) {
    if (TOO_LARGE_CODES.includes((cause as NodeJS.ErrnoException).code ?? ''))
      throw new DwcpError('ERR_DWCP_USAGE', `cannot read ${file}: it is too large for a text`, {
        hint: 'Check that this is the right file, and not a disk image.',
      });
    const hint = 'Check that the file exists and is readable by this user.';
    throw new DwcpError('ERR_DWCP_USAGE', `cannot read ${file}: ${String(cause)}`, { cause, hint });
  }
}

/**
 * To check that a path is writable before a long job, without truncating an existing file, append
 * an empty text with `flag: 'a'`.
 */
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
