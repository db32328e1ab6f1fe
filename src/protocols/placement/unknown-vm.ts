import { DwcpError } from '../../util/errors.ts';

export function unknownVmError(vm: string, unresponsiveHosts: readonly string[]): DwcpError {
  const silentHostsSuffix =
    unresponsiveHosts.length === 0 ? '' : `; ${unresponsiveHosts.join(', ')} did not answer`;
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no host runs a VM "${vm}"${silentHostsSuffix}`, {
    hint: 'See all VMs with: dwcp vm list --all',
  });
}
