/** Each host counts the seconds that VMs run on it. It needs no quorum for that, only to report. */
import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { open, rename, writeFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode } from 'dwcp';
import { secondsOf, tenantOf, USAGE, type Usage, usage } from './records.js';

export function readJournal(directory: string): Usage {
  const file = `${directory}/usage.json`;
  return existsSync(file) ? USAGE.parse(JSON.parse(readFileSync(file, 'utf8'))) : {};
}

async function writeJournal(directory: string, totals: Usage): Promise<void> {
  await writeFile(`${directory}/usage.draft`, JSON.stringify(totals), { flush: true });
  await rename(`${directory}/usage.draft`, `${directory}/usage.json`);
  const handle = await open(directory);
  await handle.sync().finally(() => handle.close());
}

export async function meter(node: DwcpNode, directory: string, signal: AbortSignal): Promise<void> {
  mkdirSync(directory, { recursive: true });
  let counted = readJournal(directory);
  /** Only what is on disk is reported, or a crash would take back part of a bill. */
  let saved: Usage | undefined;
  let reported: Usage | undefined;

  async function count(): Promise<void> {
    // A VM that migrates is on two hosts, and runs on at most one.
    for (const { name } of node.guests().filter(({ state }) => state === 'running')) {
      const tenant = tenantOf(name);
      counted = { ...counted, [tenant]: secondsOf(counted, tenant) + 1 };
    }
    if (counted === saved) return;
    await writeJournal(directory, counted);
    saved = counted;
  }

  // Totals can be sent twice, unlike increments.
  async function report(): Promise<void> {
    const totals = saved;
    if (totals === undefined || totals === reported) return;
    await usage(node).put(node.id, totals);
    reported = totals;
  }

  const everySecond = async (step: () => Promise<void>): Promise<void> => {
    for (; ; await sleep(1000, null, { signal })) await step().catch(leaveToNextSecond);
  };
  await Promise.all([everySecond(count), everySecond(report)]);
}

/** The cluster or the disk has failed, and may recover. */
function leaveToNextSecond(error: Error): void {
  if (!(error instanceof DwcpError || 'syscall' in error)) throw error;
}
