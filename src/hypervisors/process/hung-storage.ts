/**
 * Tells whether the storage of a running VM hangs. QEMU does not say so: its monitor keeps answering
 * while the guest waits for its disk.
 */

import { dirname } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { isHang, storage } from '../storage/storage.ts';
import { openFileNamesOf, readTextOrEmpty, threadIdsOf } from './find.ts';

const LOOK_INTERVAL_MS = 1_000;
/** As long as the agent waits for its own calls on storage. */
const LOOKS_MAX = 10;

/** Says what hangs, or null. It takes about ten seconds to be sure. */
export async function findHungStorage(pid: number): Promise<string | null> {
  const [mount, thread] = await Promise.all([findHungMount(pid), findBlockedThread(pid)]);
  return mount ?? (thread === null ? null : `its thread ${thread} is blocked in the kernel`);
}

/** Also finds a server that an idle guest has not missed yet. */
async function findHungMount(pid: number): Promise<string | null> {
  const files = openFileNamesOf(pid).filter((file) => !/^\/(?:dev\/|memfd:)/.test(file));
  const ask = (directory: string): Promise<string | []> =>
    storage.statfs(directory).then(
      () => [],
      (error: Error) => (isHang(error) ? error.message : []),
    );
  const answers = await Promise.all([...new Set(files.map(dirname))].map(ask));
  return answers.flat()[0] ?? null;
}

/** A device or a frozen file system answers `statfs`, but does not wake those who write to it. */
async function findBlockedThread(pid: number): Promise<number | null> {
  let blocked = threadIdsOf(pid).flatMap((tid) => {
    const sleepCount = sleepCountIfBlocked(pid, tid);
    return sleepCount === null ? [] : { tid, sleepCount };
  });
  for (let look = 0; look < LOOKS_MAX && blocked.length > 0; look += 1) {
    await delay(LOOK_INTERVAL_MS);
    blocked = blocked.filter(({ tid, sleepCount }) => sleepCountIfBlocked(pid, tid) === sleepCount);
  }
  return blocked[0]?.tid ?? null;
}

/** A busy thread is often in state D too, but each time for another request. */
function sleepCountIfBlocked(pid: number, tid: number): string | null {
  const status = readTextOrEmpty(`/proc/${pid}/task/${tid}/status`);
  if (!/^State:\s+D/m.test(status)) return null;
  return /^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1] ?? null;
}
