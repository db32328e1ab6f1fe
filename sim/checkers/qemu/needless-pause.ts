/**
 * Checks that, with healthy hosts and network, a migration keeps a VM paused only while a QEMU is
 * unresponsive. A longer pause means that the driver waits for an event that cannot come.
 */
import type { GuestLog, VmHistory } from '../../hypervisor/guest-log.ts';
import type { GuestProcess } from '../../hypervisor/guest-process.ts';
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';

/** Two time-outs of 10 s may follow each other: a QMP command's, and the source's wait for the commit. */
const PAUSE_MAX_US = 25_000_000;

export class NeedlessPause {
  readonly #log: GuestLog;
  readonly #copies: (vm: string) => readonly GuestProcess[];
  /** The VMs that do not run, and when each last ran or had a reason not to. */
  #stopped: readonly { readonly history: VmHistory; excusedUs: number }[] = [];
  #seenVersion = 0;

  constructor(log: GuestLog, copies: (vm: string) => readonly GuestProcess[]) {
    this.#log = log;
    this.#copies = copies;
  }

  check(nowUs: number): string | null {
    if (this.#seenVersion !== this.#log.version) {
      this.#seenVersion = this.#log.version;
      const off = [...this.#log.vms.values()].filter(({ runner }) => runner === null);
      const known = new Map(this.#stopped.map((each) => [each.history, each]));
      this.#stopped = off.map((history) => known.get(history) ?? { history, excusedUs: nowUs });
    }
    for (const stopped of this.#stopped) {
      const { vm, lostBecause, isPausedByOperator } = stopped.history;
      if (lostBecause !== null || isPausedByOperator || this.#copies(vm).some(isSilent)) {
        stopped.excusedUs = nowUs;
      } else if (nowUs - stopped.excusedUs > PAUSE_MAX_US) {
        return `${vm} has been paused for ${PAUSE_MAX_US / 1e6} s, and every QEMU of it answers`;
      }
    }
    return null;
  }
}

function isSilent(copy: GuestProcess): boolean {
  return copy instanceof SimQemu && copy.monitor.isSilent;
}
