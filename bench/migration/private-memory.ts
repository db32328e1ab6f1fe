/** A process's private memory. */
import { readFileSync } from 'node:fs';

/** Counts anonymous memory only, which excludes the VM memory that the agent maps. */
export function anonymousBytes(pid: number): number {
  return 1024 * Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
}
