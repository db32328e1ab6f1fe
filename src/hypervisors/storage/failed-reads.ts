/** A read that failed says nothing about what is there, so it must not count as "nothing". */

import { DwcpError } from '../../util/errors.ts';
import { toDwcpError } from '../../util/promised.ts';

const ABSENT_ERRNOS = [
  'ENOENT',
  'ENOTDIR',
  'EISDIR',
  'ENAMETOOLONG',
  'ESRCH',
  'ENXIO',
  'ENOMEDIUM',
];
/** EINVAL comes from a file system without O_DIRECT, and from `readlink` of a plain file. */
const UNREADABLE_ERRNOS = ['EACCES', 'EPERM', 'EINVAL'];
const ABSENT_OR_DENIED_ERRNOS: ReadonlySet<unknown> = new Set([
  ...ABSENT_ERRNOS,
  ...UNREADABLE_ERRNOS,
]);

/** For a `catch`: null if the file is missing or not ours to read. Throws for any other error. */
export function nullIfAbsentOrDenied(cause: unknown, file?: string): null {
  if (isHang(cause)) throw cause;
  const { code, errno, path } = cause as NodeJS.ErrnoException;
  if (ABSENT_OR_DENIED_ERRNOS.has(code)) return null;
  const error = toDwcpError(cause);
  if (error.code === 'ERR_DWCP_INTERNAL') throw error;
  const what = `cannot read ${file ?? path ?? 'a file'}: ${errno ? code : error.message}`;
  throw new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: "Check the storage and the agent's limits in the kernel's log, then try again.",
    ...(code && !(cause instanceof DwcpError) && { errno: code }),
    cause,
  });
}

/** The result of `read`, or null as for {@link nullIfAbsentOrDenied}. */
export function readOrNull<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    return nullIfAbsentOrDenied(error);
  }
}

/** Whether storage gave no answer. No caller may take that for "absent" or "unreadable". */
export function isHang(error: unknown): error is DwcpError {
  return error instanceof DwcpError && error.errno === 'ETIMEDOUT';
}
