// The directory in which a user's checkouts keep what they download and build.
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';

export const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'dwcp');

/**
 * Runs `work` under a lock file shared by this user's processes. The file holds a pid, so that a
 * stale lock is detected.
 */
export function locked(work, name = 'lock') {
  mkdirSync(cache, { recursive: true });
  const lock = join(cache, name);
  const giveUpAtMs = Date.now() + 1_800_000;
  for (;;) {
    try {
      writeFileSync(lock, `${process.pid}`, { flag: 'wx' });
      break;
    } catch (error) {
      if (error.code !== 'EEXIST') throw error;
      if (!isHeld(lock)) rmSync(lock, { force: true });
      else if (Date.now() > giveUpAtMs) throw new Error(`${lock} is held by another process`);
      else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
    }
  }
  try {
    return work();
  } finally {
    rmSync(lock, { force: true });
  }
}

function isHeld(lock) {
  try {
    const holder = Number(readFileSync(lock, 'utf8'));
    return holder === 0 || existsSync(`/proc/${holder}`);
  } catch {
    return false;
  }
}
