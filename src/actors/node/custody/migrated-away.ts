/**
 * A VM that another program has migrated, as `virsh migrate` does, may run on a host outside the
 * cluster. So it gets no off record and stays registered here, which keeps every host from starting
 * it. Its run counts as stopped, so that no failover takes it either.
 */
import type { ExitCause, GuestReference } from '../../../ports/hypervisor.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';

/** For a VM whose process has exited. Null if that has ended the VM. */
export function migratedAwayFault(
  reference: GuestReference,
  cause: ExitCause | undefined,
): DwcpError | null {
  if (cause !== 'migrated') return null;
  const what = `"${reference.name}" may run outside the cluster: it seems to have been migrated without dwcp`;
  return new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
    hint: `No host will start it. Once it runs nowhere else: ${shell`dwcp vm stop ${reference.name} --already-off`}`,
  });
}
