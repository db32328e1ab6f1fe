/** Checks that an agent thaws a frozen VM, and unblocks its writes, only under a committed renewal. */
import type { RenewCommand } from '../../../src/ports/ownership/host-lease.ts';
import type { GuestProcess } from '../../hypervisor/guest-process.ts';
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

export function watchThaws({ protection, journal, world, agents }: Site): void {
  if (protection === null) return;
  const sentUsByRenewal = new WeakMap<RenewCommand, number>();
  /**
   * For each process that the log may cover, the latest deadline that its committed renewals allow,
   * on its guard's clock.
   */
  const allowedUsByProcess = new Map<GuestProcess, number>();
  const isListed = ({ vms }: RenewCommand, process: GuestProcess): boolean =>
    vms.some(({ vm }) => vm === process.vm);
  const hasMigratedAway = (host: SimHost, { vm }: GuestProcess): boolean => {
    const by = agents.node(host)?.ownership.get(vm)?.by;
    return by?.type === 'migrated' && by.from === host.name;
  };

  journal.on('proposed', (host, { command }) => {
    if (command.type !== 'renew') return;
    const guard = protection.guardOf(host);
    sentUsByRenewal.set(command, guard.nowUs());
    for (const vm of guard.vms) {
      const process = guard.processOf(vm);
      // Nobody counts on a deadline before the first renewal that lists the VM.
      if (process && isListed(command, process) && !allowedUsByProcess.has(process))
        allowedUsByProcess.set(process, vm.deadlineUs);
    }
  });
  journal.on('decided', (host, { command, isCommitted }) => {
    if (command.type !== 'renew' || !isCommitted) return;
    const leaseUs = (command.expiryMs - protection.graceMs) * 1000;
    const untilUs = (sentUsByRenewal.get(command) ?? 0) + leaseUs;
    for (const [process, allowedUs] of allowedUsByProcess) {
      if (process.simHost !== host) continue;
      if (isListed(command, process)) allowedUsByProcess.set(process, Math.max(allowedUs, untilUs));
      else allowedUsByProcess.delete(process);
    }
  });
  journal.on('thawing', (host, { process, deadlineUs }) => {
    const allowedUs = allowedUsByProcess.get(process) ?? Infinity;
    if (deadlineUs <= allowedUs || hasMigratedAway(host, process)) return;
    world.violate('thaws', `${host.name} thaws ${process.vm} without a committed renewal`);
  });
}
