/**
 * The small files in which the drivers describe their processes to later agents. A file that cannot
 * be read is not the same as one that was never written, so each caller decides what either means.
 */
import { readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';

export type RecordRead<T> =
  | { readonly type: 'present'; readonly value: T }
  | { readonly type: 'absent' }
  | { readonly type: 'unreadable'; readonly error: DwcpError };

/** `parse` throws for damaged content. */
export function readRecordFile<T>(path: string, parse: (text: string) => T): RecordRead<T> {
  try {
    return { type: 'present', value: parse(readFileSync(path, 'utf8')) };
  } catch (cause) {
    return isMissing(cause)
      ? { type: 'absent' }
      : { type: 'unreadable', error: unreadable(path, cause) };
  }
}

/** For a caller that treats an unreadable record like an absent one. */
export function ifPresent<T>(read: RecordRead<T>): T | null {
  return read.type === 'present' ? read.value : null;
}

/** The names in a directory that may not exist yet. Throws if it cannot be read. */
export function listRecordFiles(directory: string): readonly string[] {
  try {
    return readdirSync(directory);
  } catch (cause) {
    if (isMissing(cause)) return [];
    throw unreadable(directory, cause);
  }
}

/** Atomic, but without `fsync`: the process that a record describes does not outlive the host. */
export function writeRecordFile(path: string, text: string): void {
  writeFileSync(`${path}.new`, text, { mode: 0o600 });
  renameSync(`${path}.new`, path);
}

function isMissing(cause: unknown): boolean {
  const { code } = cause as NodeJS.ErrnoException;
  return code === 'ENOENT' || code === 'ENOTDIR';
}

function unreadable(path: string, cause: unknown): DwcpError {
  const errno = (cause as NodeJS.ErrnoException).code;
  return new DwcpError('ERR_DWCP_STORAGE', `cannot read ${path}: ${errno ?? 'it is damaged'}`, {
    hint: 'See "A damaged record" in docs/how-to/recovery.md.',
    cause,
    ...(errno && { errno }),
  });
}
