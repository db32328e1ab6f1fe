/** Finds processes through /proc. */
import { readdirSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { allThreadsStopped, readStartTicks } from '../../../src/hypervisors/process/control.ts';

export interface FoundProcess {
  readonly pid: number;
  readonly args: readonly string[];
}

/** Returns the processes whose program name starts with `program`. */
export function guestProcesses(program: string): readonly FoundProcess[] {
  return readdirSync('/proc').flatMap((entry) => {
    const pid = Number(entry);
    if (!Number.isInteger(pid)) return [];
    try {
      const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
      return args.some((arg) => basename(arg).startsWith(program)) ? [{ pid, args }] : [];
    } catch {
      return []; // The process has exited meanwhile.
    }
  });
}

export function isFrozen(pid: number): boolean {
  const startTicks = readStartTicks(pid);
  return startTicks !== null && allThreadsStopped({ pid, startTicks });
}
