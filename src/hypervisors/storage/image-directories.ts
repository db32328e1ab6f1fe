/** Where this host keeps images: libvirt's pools, and the paths that its VMs are allowed. */
import type { LibvirtSettings } from '../../ports/libvirt/daemon.ts';
import type { QemuSettings } from '../../ports/vmm/host.ts';
import { allowedDirectoriesFor } from '../../protocols/libvirt/allow/check.ts';
import { HOST_FILES } from '../../system/host-files.ts';
import { readPools } from './libvirt-pools.ts';

export function imageDirectoriesOf({
  qemu,
  libvirt,
}: QemuSettings & { readonly libvirt?: LibvirtSettings | undefined }): readonly string[] {
  return [
    ...readPools(HOST_FILES).flatMap(({ path }) => path || []),
    ...allowedDirectoriesFor('image', libvirt?.allow ?? {}),
    ...(qemu?.allow?.paths ?? []),
  ];
}
