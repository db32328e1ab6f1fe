import { uptime } from 'node:os';
import type { Clock, Timer } from '../ports/clock.ts';
import { clockIncludingSuspend } from './sleep-time.ts';

/** The longest delay that `setTimeout` supports. With a longer one it fires at once. */
const MAX_DELAY_MS = 2 ** 31 - 1;

/**
 * Like CLOCK_BOOTTIME, `nowUs` keeps counting while the host is suspended, so that leases expire
 * during a suspend.
 */
export function systemClock(): Clock {
  // Counts from the start of the process, like `untilAlignedTickMs`.
  const originNs = process.hrtime.bigint() - BigInt(Math.round(performance.now() * 1e6));
  const nowUs = clockIncludingSuspend({
    awakeUs: () => Number((process.hrtime.bigint() - originNs) / 1000n),
    wallUs: () => Date.now() * 1000,
    sinceBootUs: () => Math.round(uptime() * 1e6),
  });
  return {
    nowUs,
    wallMs: () => Date.now(),
    setTimer: (atUs, fire) => armTimer(nowUs, atUs, fire),
    onResume: afterEachEventLoopPoll,
  };
}

/**
 * An unreferenced immediate does not keep the event loop from sleeping. It runs whenever the loop
 * wakes up, between I/O and the timers.
 */
function afterEachEventLoopPoll(callback: () => void): Timer {
  const run = (): void => {
    handle = setImmediate(run).unref();
    callback();
  };
  let handle = setImmediate(run).unref();
  return { cancel: () => clearImmediate(handle) };
}

function armTimer(nowUs: () => number, atUs: number, fire: () => void): Timer {
  let handle: NodeJS.Timeout;
  const arm = (): void => {
    const delayMs = Math.min(MAX_DELAY_MS, Math.max(0, Math.ceil((atUs - nowUs()) / 1000)));
    // Node rounds its loop time, so a timer may fire up to a millisecond early. Rearm it in that
    // case.
    handle = setTimeout(() => (nowUs() < atUs ? arm() : fire()), delayMs);
  };
  arm();
  return { cancel: () => clearTimeout(handle) };
}
