/**
 * Checks that after healing every VM runs on exactly one host, whose agent knows it. A VM whose
 * last copy was killed by a fault is reported as lost, not as stuck.
 */
import type { GuestLog, VmHistory } from '../hypervisor/guest-log.ts';

export interface LiveCopy {
  readonly host: string;
  readonly instance: number;
  readonly isExecuting: boolean;
}

export interface SettledView {
  readonly log: Pick<GuestLog, 'vms'>;
  /** The VM's live processes. */
  readonly copies: (vm: string) => readonly LiveCopy[];
  /** Whether the agent of that host manages the VM as running; false while it is down. */
  readonly isManaged: (host: string, vm: string) => boolean;
}

/** Null when all is settled; else a readable description of the problem. */
export function unsettled({ log, copies, isManaged }: SettledView): string | null {
  for (const [vm, history] of log.vms) {
    const live = copies(vm);
    const running = live.filter(({ isExecuting }) => isExecuting);
    if (isLost(history, live)) continue;
    const [only] = running;
    if (only === undefined) return `${vm} runs nowhere (${describe(live)})`;
    if (live.length > 1) return `${vm} has more than one copy (${describe(live)})`;
    if (!isManaged(only.host, vm)) return `${vm} runs on ${only.host}, whose agent does not say so`;
  }
  return null;
}

/** The VMs that cannot be recovered, each with the reason. */
export function lostVms({ log, copies }: SettledView): readonly string[] {
  return [...log.vms.values()]
    .filter((history) => isLost(history, copies(history.vm)))
    .map(({ vm, lostBecause }) => `${vm}: ${lostBecause}`);
}

/** True if the copy that ran last is gone. Any other copies are frozen and outdated. */
function isLost({ lostBecause, last }: VmHistory, live: readonly LiveCopy[]): boolean {
  if (lostBecause === null) return false;
  return !live.some(({ instance, isExecuting }) => isExecuting || instance === last?.instance);
}

function describe(live: readonly LiveCopy[]): string {
  if (live.length === 0) return 'no process of it lives';
  return live
    .map(({ host, instance, isExecuting }) => {
      return `copy ${instance} on ${host} ${isExecuting ? 'runs' : 'is paused'}`;
    })
    .join(', ');
}
