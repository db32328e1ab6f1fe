/** Errors shared by several VM procedures. */
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';

export function undefinedVm(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no VM "${vm}" is defined`, {
    hint: 'See the definitions with "dwcp vm list --defined", and add one with "dwcp vm define".',
  });
}

export function isDomain(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is a domain of libvirt`, {
    hint: `Change it with "virsh edit". To hand it back to libvirt: dwcp vm release ${shellQuote(vm)}`,
  });
}

export function unknownVm(vm: string, silent: readonly string[]): DwcpError {
  const but = silent.length === 0 ? '' : `; ${silent.join(', ')} did not answer`;
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no host runs a VM "${vm}"${but}`, {
    hint: '"dwcp status --json" lists the owners of all VMs.',
  });
}

/**
 * How long a start or stop waits until this host has applied the change, so that the caller's next
 * command sees it.
 */
export const APPLIED_WITHIN_MS = 20_000;

export function notApplied(vm: string, host: string): DwcpError {
  const what = `"${host}" carried out the request for "${vm}", but the cluster did not confirm it to this host in time, so this host may still show the old state of the VM`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'Check the VM and the quorum with: dwcp status',
  });
}
