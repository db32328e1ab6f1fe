/** The temporary folder of a benchmark's VMs. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { allPids, commandLine } from '../../src/hypervisors/vmm/find-process.ts';
import { cleanedUp } from '../../src/lab/interruption.ts';
import { killIfAlive } from '../cluster.ts';

/** VMs outlive their parent, so the benchmark's VMs are found by the folder on their command line. */
export function killVms(folder: string): void {
  for (const pid of allPids()) {
    const isOurs = commandLine(pid).some((arg) => arg.includes(`${folder}/`));
    if (isOurs && pid !== process.pid) killIfAlive(pid);
  }
}

/** Runs `work` in a new folder. Afterwards, even on a signal, its VMs and files are removed. */
export function inVmFolder<T>(work: (folder: string) => Promise<T>): Promise<T> {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-bench-vm-'));
  const remove = (): void => {
    killVms(folder);
    rmSync(folder, { recursive: true, force: true });
  };
  return cleanedUp(remove, () => work(folder));
}
