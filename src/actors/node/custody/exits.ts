/** Reports why the process of a managed VM has exited. */
import { END_REASONS } from '../../../protocols/events/reasons.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { ManagedGuest } from '../managed-guest.ts';
import { type NodeActorOptions, reportFault } from '../options.ts';

export function reportExit(
  { guest, epoch, isStopping, endReason }: ManagedGuest,
  options: NodeActorOptions,
): void {
  const { name } = guest.reference;
  const { endReports } = options;
  if (isStopping) return endReports?.add(name, epoch, 'stopped', endReason);
  if (options.isLeaseOverdue(name)) {
    const what = `"${name}" was killed, because this host could neither renew its lease nor pause the VM in time`;
    const hint = 'It is restarted once the cluster has a quorum. See: dwcp vm list --all';
    reportFault(options, new DwcpError('ERR_DWCP_GUEST_FAILED', what, { hint }));
    options.reportEvent({ kind: 'kill', vm: name, epoch, reason: END_REASONS.guard });
    return endReports?.add(name, epoch, 'hostDown', END_REASONS.guard);
  }
  // The guard kills a VM that has left its list, and may be quicker than this agent.
  if (options.ownership.get(name)?.epoch !== epoch)
    options.reportEvent({ kind: 'kill', vm: name, epoch, reason: END_REASONS.takeover });
  const what = `the process of "${name}" ended although dwcp did not stop it: the VM shut down, crashed or was killed`;
  const hint =
    'If the guest was not shut down on purpose, check its log and the kernel log. See whether it is restarted with: dwcp vm list --all';
  reportFault(options, new DwcpError('ERR_DWCP_GUEST_FAILED', what, { hint }));
  if (!endReports) return;
  if (!guest.vmm) return endReports.add(name, epoch, 'crashed');
  // The hypervisor needs a moment to tell. Until then, nothing may restart the VM.
  endReports.vmsBeingExplained.add(name);
  endReports.add(name, epoch, 'unexplained');
  guest.vmm.hasCrashed((crashCheckOutcome) => {
    endReports.vmsBeingExplained.delete(name);
    if (crashCheckOutcome.ok && crashCheckOutcome.value !== null)
      endReports.add(name, epoch, crashCheckOutcome.value ? 'crashed' : 'shutDown');
  });
}

/** For a VM that ends while its host shuts down. A parked VM ignores its power button. */
export function reasonOfEndAtShutdown(
  { guest, endReason = END_REASONS.hostShutdown }: ManagedGuest,
  options: NodeActorOptions,
): string {
  const wasLeftToGuest = endReason === END_REASONS.hostShutdown;
  const isOverdue = options.isLeaseOverdue(guest.reference.name);
  return wasLeftToGuest && isOverdue ? END_REASONS.guard : endReason;
}
