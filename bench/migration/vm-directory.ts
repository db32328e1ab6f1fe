/** The temporary folder of a benchmark's VMs. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { allPids, commandLine } from '../../src/hypervisors/process/find.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { killIfAlive } from '../cluster.ts';

/** VMs outlive their parent, so the benchmark's VMs are found by the folder on their command line. */
export function killVms(directory: string): void {
  for (const pid of allPids()) {
    const isOurs = commandLine(pid).some((arg) => arg.includes(`${directory}/`));
    if (isOurs && pid !== process.pid) killIfAlive(pid);
  }
}

/** Runs `work` in a new folder. Afterwards, even on a signal, its VMs and files are removed. */
export function withVmDirectory<T>(work: (directory: string) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bench-vm-'));
  const remove = (): void => {
    killVms(directory);
    rmSync(directory, { recursive: true, force: true });
  };
  return withCleanUp(remove, () => work(directory));
}
