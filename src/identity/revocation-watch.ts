/** Watches the revocation files, so that a change takes effect without a reload. */
import { untilAlignedTickMs } from '../util/aligned-ticks.ts';
import { DwcpError } from '../util/errors.ts';
import type { Credentials } from './credentials.ts';

/**
 * How often the revocation files are polled for changes. Polling is cheap, and inotify would miss
 * files that are replaced or on a network file system.
 */
const POLL_INTERVAL_MS = 1000;

/**
 * Reloads the revocation files whenever they change, and returns a function that stops this. An
 * invalid file is reported once per change, and the previous revocations stay in force.
 */
export function watchRevocationFiles(
  credentials: Credentials,
  onChange: (error: DwcpError | null) => void,
): () => void {
  const reread = (): void => {
    timer = scheduleReread();
    if (!credentials.pollRevocationFilesChanged()) return;
    try {
      credentials.reloadRevoked();
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      return onChange(error);
    }
    onChange(null);
  };
  const scheduleReread = (): NodeJS.Timeout =>
    setTimeout(reread, untilAlignedTickMs(POLL_INTERVAL_MS)).unref();
  let timer = scheduleReread();
  return () => clearTimeout(timer);
}
