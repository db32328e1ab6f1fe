/** What a link could leave on this machine. */
import { readdirSync, readFileSync } from 'node:fs';

/** Of the link whose guardian is `owner`. */
export function namespacesLeft(owner: number): readonly string[] {
  return readdirSync('/run/netns').filter((name) => name.startsWith(`dwcp-lab-${owner}-`));
}

/** Ids of processes whose command line has `word` as one of its words. */
export function processesWith(arg: string): readonly number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && pid !== process.pid && hasArgument(pid, arg));
}

function hasArgument(pid: number, arg: string): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0').includes(arg);
  } catch {
    return false; // It ended meanwhile.
  }
}
