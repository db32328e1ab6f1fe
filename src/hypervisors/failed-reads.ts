/** A read that failed says nothing about what is there, so it must not count as "nothing". */
import { DwcpError } from '../util/errors.ts';

const FAILURES: ReadonlySet<unknown> = new Set([
  'EIO',
  'ESTALE',
  'ETIMEDOUT',
  'ENOTCONN',
  'EHOSTDOWN',
  'EMFILE',
  'ENFILE',
  'ENOMEM',
]);

/** For a `catch`: null if the file is missing or not ours to read. Throws if the host or its storage failed. */
export function nullUnlessFailed(cause: unknown, file: string = 'a file'): null {
  const { code = '', path = file } = cause as NodeJS.ErrnoException;
  if (!FAILURES.has(code)) return null;
  throw new DwcpError('ERR_DWCP_STORAGE', `cannot read ${path}: ${code}`, {
    hint: "Check the storage and the agent's limits in the kernel's log, then try again.",
    errno: code,
    cause,
  });
}
