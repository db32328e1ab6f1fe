/**
 * The last resort of a host that shuts down while no agent can run, as with a broken
 * configuration. It only presses power buttons, and so resumes and kills nothing.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { isInGuestScope } from '../../control-group.ts';
import { allPids, commandLine } from '../../vmm/find-process.ts';
import { openQmp } from '../../vmm/launch.ts';

const PRESS_EVERY_MS = 2_000;

/** Resolves once no QEMU that dwcp started runs a guest any more, or after `timeoutMs`. */
export async function pressPowerButtons(timeoutMs: number): Promise<void> {
  const untilMs = performance.now() + timeoutMs;
  while (performance.now() < untilMs) {
    // A QEMU that does not answer may still run.
    const runs = await Promise.all(qmpPaths().map((path) => press(path).catch(() => true)));
    if (!runs.includes(true)) return;
    await delay(PRESS_EVERY_MS);
  }
}

function qmpPaths(): readonly string[] {
  return allPids()
    .filter(isInGuestScope)
    .flatMap(commandLine)
    .flatMap((arg) => /^unix:(\/.*\/qmp),server=on,wait=off$/.exec(arg)?.[1] ?? []);
}

/** Resolves with whether the guest runs. */
async function press(path: string): Promise<boolean> {
  const qmp = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
  try {
    await qmp.ask('system_powerdown');
    return (await qmp.ask<{ readonly running: unknown }>('query-status')).running === true;
  } finally {
    qmp.close();
  }
}
