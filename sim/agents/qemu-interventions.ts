/** What the `migration` scenario does to QEMU processes without the agents' knowledge. */

import type { VmHistory } from '../hypervisor/guest-log.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import { SimQemu } from '../hypervisor/qemu/qemu.ts';

const SLOW_PAGE_US = 4_000;

/** Options with which rounds stall, so that the VM is throttled. The ceiling then ends them. */
export const THROTTLED = {
  maxBandwidth: 1_000_000,
  maxDowntimeMs: 1,
  maxDowntimeCeilingMs: 300,
  throttlePercentMax: 60,
} as const;

/**
 * Makes pre-copy slower than the guest's writes, so that a migration needs throttling or post-copy.
 */
export function slowDown(copies: readonly GuestProcess[]): void {
  for (const copy of copies) if (copy instanceof SimQemu) copy.pageUs = SLOW_PAGE_US;
}

/**
 * The operator's work at QEMU's own monitor, once the faults are over. `isHandedOver` says whether the
 * agent on that host sees another host as the VM's owner.
 */
export function repairQemusAtMonitor(
  history: VmHistory,
  copies: readonly GuestProcess[],
  isHandedOver: (host: string) => boolean,
): void {
  const qemus = copies.filter((copy) => copy instanceof SimQemu);
  // No host has the whole VM after a broken post-copy, and dwcp leaves both halves to the operator.
  if (qemus.some(isPostcopyBroken)) {
    history.lostBecause = 'its post-copy broke';
    for (const qemu of qemus) qemu.kill();
    return;
  }
  const [only, ...others] = qemus;
  // A destination that loses its stream before post-copy has begun is killed, and needs a claim.
  if (others.length === 0 && only !== undefined && awaitsPostcopy(only, isHandedOver(only.host))) {
    history.lostBecause ??= 'its post-copy never began';
  }
  if (!history.isPausedByOperator || only === undefined || others.length > 0) return;
  if (only.isFrozen || only.runState !== 'paused') return;
  history.isPausedByOperator = false;
  only.run('cont');
}

/** The source's agent may have died between the commit and asking QEMU for post-copy. */
function awaitsPostcopy(source: SimQemu, isHandedOver: boolean): boolean {
  const { sending, settings, isFrozen } = source;
  if (sending === null) return false;
  // Any other switchover freezes the source before the commit.
  return sending.wantsPostcopy || (isHandedOver && !isFrozen && settings.has('postcopy-ram'));
}

function isPostcopyBroken({ sending, receiving }: SimQemu): boolean {
  return (sending ?? receiving)?.status === 'postcopy-paused';
}
