import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import type { Steps } from '../../util/steps.ts';

/** The error for damage in synced bytes. The log must not be used any further. */
export function corruptLogError(file: string, offset: number, what: string): DwcpError {
  return new DwcpError('ERR_DWCP_CORRUPT', `${file}, offset ${offset}: ${what}`, {
    hint: `Nothing was overwritten. Check the disk; then remove this host from the cluster and add it again with an empty data directory. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
  });
}

/** Adds the file and the offset to an error of the disk. */
export function withFileAndOffset(file: string, offset: number, error: DwcpError): DwcpError {
  return new DwcpError(error.code, `${file}, offset ${offset}: ${error.message}`, {
    cause: error,
    ...(error.errno === null ? {} : { errno: error.errno }),
    ...(error.hint === null ? {} : { hint: error.hint }),
  });
}

/** Runs the steps, and adds the file and the offset to their error. */
export function* locateErrors<T>(file: string, offset: number, steps: Steps<T>): Steps<T> {
  try {
    return yield* steps;
  } catch (error) {
    throw error instanceof DwcpError ? withFileAndOffset(file, offset, error) : error;
  }
}
