/**
 * Keeps the first touch of memory equally cheap for every migration. If this machine is a VM with
 * free page reporting, it hands freed memory to its hypervisor within seconds, and touching that
 * again costs several times more. Chance would then decide which destination pays.
 *
 * So a file in a tmpfs absorbs memory as it is freed, and releases as much as others take. The kernel
 * hands out the pages that were freed last, and still clears each one for its new user.
 */
import { execFile } from 'node:child_process';
import { rmSync, statSync, truncateSync } from 'node:fs';
import { freemem } from 'node:os';
import { promisify } from 'node:util';
import { withCleanUp } from '../../src/lab/interruption.ts';

const HUGE_PAGE_BYTES = 2 * 2 ** 20;
const BALANCE_EVERY_MS = 20;
/** Growing starts a process, so small changes are left alone. */
const GROWTH_BYTES_MIN = 64 * 2 ** 20;

const run = promisify(execFile);

let pendingGrowth: Promise<unknown> | null = null;
let isTiming = false;

/** Keeps the pool from growing during timed work, because that takes a core. */
export async function withoutPoolGrowth<T>(work: () => Promise<T>): Promise<T> {
  isTiming = true;
  try {
    await pendingGrowth;
    return await work();
  } finally {
    isTiming = false;
  }
}

export function withWarmMemory<T>(
  path: string,
  poolBytes: number,
  work: () => Promise<T>,
): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const remove = async (): Promise<void> => {
    clearInterval(timer);
    await pendingGrowth;
    rmSync(path, { force: true });
  };
  return withCleanUp(remove, async () => {
    const count = Math.floor(poolBytes / HUGE_PAGE_BYTES);
    await run('dd', ['if=/dev/zero', `of=${path}`, `bs=${HUGE_PAGE_BYTES}`, `count=${count}`]);
    timer = startBalancing(path, count * HUGE_PAGE_BYTES);
    return await work();
  });
}

function startBalancing(path: string, mostBytes: number): NodeJS.Timeout {
  const levelBytes = freemem();
  let sizeBytes = mostBytes;
  const balance = (): void => {
    if (pendingGrowth !== null) return;
    const surplusBytes = Math.trunc((freemem() - levelBytes) / HUGE_PAGE_BYTES) * HUGE_PAGE_BYTES;
    const wantedBytes = Math.max(0, Math.min(mostBytes, sizeBytes + surplusBytes));
    if (wantedBytes < sizeBytes) {
      truncateSync(path, wantedBytes);
      sizeBytes = wantedBytes;
    } else if (!isTiming && wantedBytes >= sizeBytes + GROWTH_BYTES_MIN) {
      // Unlike a write, this takes the pages without clearing them.
      const range = ['--offset', `${sizeBytes}`, '--length', `${wantedBytes - sizeBytes}`];
      // Ctrl-C also ends fallocate, and that must not cut the clean-up short.
      pendingGrowth = Promise.allSettled([run('fallocate', [...range, path])]).then(() => {
        sizeBytes = statSync(path).size;
        pendingGrowth = null;
      });
    }
  };
  return setInterval(balance, BALANCE_EVERY_MS);
}
