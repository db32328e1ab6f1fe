/** Questions about other processes; see `native/binding/process_binding.cc`. */
import { addon } from './addon.ts';

export interface ProcessAddon {
  /**
   * False only if the process has no shared mapping of a file with this inode number. Far quicker
   * than reading `/proc/PID/maps`, but always true before Linux 6.11.
   */
  mayShareFile(pid: number, inode: number): boolean;
}

export const processes: ProcessAddon = addon;
