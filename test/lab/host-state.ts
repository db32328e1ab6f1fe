/** Finds what an emulated link could leave behind on this machine. */
import { readdirSync, readFileSync } from 'node:fs';

/** Returns the remaining namespaces of the link whose cleanup process has the pid `owner`. */
export function namespacesLeft(owner: number): readonly string[] {
  return readdirSync('/run/netns').filter((name) => name.startsWith(`dwcp-lab-${owner}-`));
}

/** Returns the pids of processes that have `arg` as a command-line argument. */
export function processesWith(arg: string): readonly number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && pid !== process.pid && hasArgument(pid, arg));
}

function hasArgument(pid: number, arg: string): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0').includes(arg);
  } catch {
    return false; // The process has exited meanwhile.
  }
}
