/** Questions about other processes; see `native/binding/process_binding.cc`. */
import { untypedAddon } from './addon.ts';

export interface ProcessAddon {
  /**
   * False only if the process has no shared mapping of this file. `device` is written as in
   * `/proc/PID/maps`. Far quicker than reading that, but always true before Linux 6.11.
   */
  mayShareFile(pid: number, device: string, inode: number): boolean;
  /**
   * Duplicates the connection that the process has accepted on a unix socket with this file name.
   * Returns the descriptor, or -1 if there is none or this process may not trace the other.
   */
  duplicateAcceptedSocket(pid: number, name: string): number;
}

export const processAddon = untypedAddon as ProcessAddon;
