/**
 * Checks that a VM copy resumes exactly where the previous copy stopped. Its memory must be equal
 * page by page, and no workload operation may be missing or undone. Its disk must be equal,
 * flushed, and have no other writer.
 */
import type { GuestLog } from '../hypervisor/guest-log.ts';
import type { Finding } from '../world/violation.ts';

export class GuestWrites {
  readonly #log: GuestLog;
  #seen = 0;

  constructor(log: GuestLog) {
    this.#log = log;
  }

  check(): Finding | null {
    const { starts, wrongLatePage } = this.#log;
    if (wrongLatePage !== null) return { message: wrongLatePage };
    for (; this.#seen < starts.length; this.#seen += 1) {
      const start = starts[this.#seen];
      if (start === undefined) continue;
      const { vm, host, counter, doneBefore, differentPage, diskFlaw } = start;
      if (counter !== doneBefore) {
        const message = `${vm} goes on at ${host} from operation ${counter}, it had done ${doneBefore}`;
        return { message, details: start };
      }
      if (diskFlaw !== null) {
        return { message: `${vm} runs at ${host} on a disk that ${diskFlaw}`, details: start };
      }
      if (differentPage !== null) {
        const message = `${vm} runs at ${host} with another page ${differentPage} than it had before`;
        return { message, details: start };
      }
    }
    return null;
  }
}
