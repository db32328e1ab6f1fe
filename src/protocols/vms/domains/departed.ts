/**
 * An adoption asks every host whether its libvirt has a copy of the domain. A host that was shut down
 * in good order has answered in advance, with a list of its domains.
 */
import type { DepartedDomain } from '../../../ports/domains.ts';
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import type { WritableDisk } from '../../../ports/vmm/disk-images.ts';
import { DwcpError } from '../../../util/errors.ts';

/** Equal paths that are not shared lead to different files. */
export function departedCopyRefusal(
  { name, uuid }: DomainId,
  disks: readonly WritableDisk[],
  host: string,
  domains: readonly DepartedDomain[],
): DwcpError | null {
  for (const other of domains) {
    const disk = disks.find(
      ({ location, isShared, isShareable }) =>
        isShared && !isShareable && other.disks.includes(location),
    );
    const match =
      other.uuid === uuid ? 'UUID' : other.name === name ? 'name' : disk && `disk ${disk.location}`;
    if (match === undefined) continue;
    const what = `cannot adopt "${name}" while ${host} is off: its domain "${other.name}" has the same ${match}`;
    return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
      hint: `Start ${host}, or remove that host with: dwcp group remove`,
    });
  }
  return null;
}
