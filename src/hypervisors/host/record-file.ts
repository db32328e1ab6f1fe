/**
 * Reads the drivers' records. A record that cannot be read is not the same as one that was never
 * written, so each caller decides what either means.
 */

import type { RecordFiles } from '../../ports/storage.ts';
import { AssertionError } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';

export type RecordRead<T> =
  | { readonly type: 'present'; readonly value: T }
  | { readonly type: 'absent' }
  | { readonly type: 'unreadable'; readonly error: DwcpError };

/** `parse` throws for damaged content. */
export function readRecordFile<T>(
  files: RecordFiles,
  path: string,
  parse: (text: string) => T,
): RecordRead<T> {
  try {
    return { type: 'present', value: parse(files.read(path)) };
  } catch (cause) {
    if (cause instanceof AssertionError) throw cause;
    return isMissingFileError(cause)
      ? { type: 'absent' }
      : { type: 'unreadable', error: unreadableRecordError(path, cause) };
  }
}

/** For a caller that treats an unreadable record like an absent one. */
export function valueIfPresent<T>(read: RecordRead<T>): T | null {
  return read.type === 'present' ? read.value : null;
}

/** The names in a directory that may not exist yet. Throws if it cannot be read. */
export function listRecordFiles(files: RecordFiles, directory: string): readonly string[] {
  try {
    return files.list(directory);
  } catch (cause) {
    if (isMissingFileError(cause)) return [];
    throw unreadableRecordError(directory, cause);
  }
}

function isMissingFileError(cause: unknown): boolean {
  const { code } = cause as NodeJS.ErrnoException;
  return code === 'ENOENT' || code === 'ENOTDIR';
}

function unreadableRecordError(path: string, cause: unknown): DwcpError {
  const errno = (cause as NodeJS.ErrnoException).code;
  return new DwcpError('ERR_DWCP_STORAGE', `cannot read ${path}: ${errno ?? 'it is damaged'}`, {
    hint: 'See "A damaged record" in docs/how-to/recovery.md.',
    cause,
    ...(errno && { errno }),
  });
}
