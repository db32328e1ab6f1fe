/** An agent and `dwcp keys` may use one CA directory at once. Without a lock, a revocation could be lost. */
import { once } from 'node:events';
import { statSync } from 'node:fs';
import { createServer } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { DwcpError } from '../util/errors.ts';
import { loadAuthority } from './files.ts';

const LOCK_TIMEOUT_MS = 10_000;
const LOCK_RETRY_MS = 20;

/** The lock is an abstract Unix socket, which the kernel drops with its process. */
export async function withAuthorityLock<T>(directory: string, work: () => Promise<T>): Promise<T> {
  // This explains a missing or unreadable CA better than `stat` would.
  loadAuthority(directory);
  const { dev, ino } = statSync(directory, { bigint: true });
  const untilMs = performance.now() + LOCK_TIMEOUT_MS;
  while (performance.now() < untilMs) {
    const lock = createServer((socket) => socket.destroy()).listen(`\0dwcp-ca-${dev}-${ino}`);
    const isLocked = await once(lock, 'listening').then(Boolean, () => false);
    try {
      if (isLocked) return await work();
    } finally {
      if (isLocked) lock.close();
    }
    await delay(LOCK_RETRY_MS);
  }
  throw new DwcpError('ERR_DWCP_TIMEOUT', `the CA in ${directory} is in use by another process`, {
    hint: 'Try again when the other dwcp command has ended.',
  });
}
