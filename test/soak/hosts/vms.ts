/** The VMs of the soak, set up as the README and the docs describe. */
import { dirname } from 'node:path';
import type { Settings } from '../../../bench/libvirt/cluster/agent.ts';
import {
  buildFirmware,
  type DomainPlan,
  imageOf,
  serialPath,
} from '../../../bench/libvirt/cluster/domains.ts';
import { SHARED } from '../../../bench/libvirt/cluster/host.ts';
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';

export interface Vm extends DomainPlan {
  /** It migrates with `--shared-ram`, and so on the direct path from its second migration on. */
  readonly gainsSharedRam?: true;
  readonly firstHost: string;
  /** Defined in dwcp, and run without libvirt. */
  readonly isPlain?: boolean;
}

const MEMORY_BYTES = 32 * 2 ** 20;
const GUEST = { memoryBytes: MEMORY_BYTES, rebootable: true, disk: { on: 'shared' } } as const;

export const VMS: readonly Vm[] = [
  { ...GUEST, name: 'web', firstHost: 'a' },
  { ...GUEST, name: 'db', firstHost: 'b', dirtyBytesPerSec: 4 * 2 ** 20, gainsSharedRam: true },
  { ...GUEST, name: 'local', firstHost: 'c', disk: { on: 'local' }, gainsSharedRam: true },
  { ...GUEST, name: 'plain', firstHost: 'a', isPlain: true },
];

/** The plain VM logs beside the domains, which `dwcp init` does not allow by itself. */
export const SETTINGS: Settings = {
  qemu: { allow: { paths: [SHARED, dirname(serialPath('plain'))] } },
};

/** A VM with a local disk cannot be protected. */
export function isProtected(vm: Vm): boolean {
  return vm.disk?.on === 'shared';
}

/** Matches the command line of each of the VM's QEMUs. */
export function qemuPattern({ name }: Vm): RegExp {
  return new RegExp(`^\\S*qemu-system\\S* .*/${name}\\.rom`);
}

export async function createVm(lab: LibvirtCluster, vm: Vm): Promise<void> {
  const { name, firstHost } = vm;
  const [host, image] = [lab.host(firstHost), imageOf(vm)];
  if (!vm.isPlain) {
    await lab.launch(firstHost, vm);
    // Without autostart, a VM with a local disk stays off after its host's reboot.
    if (!isProtected(vm)) await host.virsh('autostart', name);
    await host.run('dwcp', 'vm', 'adopt', '--libvirt', name, '--shared-disk', lab.shared);
    return;
  }
  await host.run('qemu-img', 'create', '-f', 'raw', image, '16M');
  await host.run(
    ...['dwcp', 'vm', 'define', name, '--shared-disk', image, '--'],
    ...['-machine', 'pc', '-accel', 'tcg', '-m', `${MEMORY_BYTES / 2 ** 20}M`],
    ...['-nodefaults', '-display', 'none'],
    ...['-bios', await buildFirmware(lab.shared, vm, MEMORY_BYTES)],
    // QEMU's lock would stop a second copy that dwcp has failed to prevent.
    ...['-drive', `id=root,file=${image},format=raw,if=ide,file.locking=off`],
    ...['-chardev', `file,id=log,path=${serialPath(name)},append=on`, '-serial', 'chardev:log'],
  );
  await host.run('dwcp', 'vm', 'start', name, '--on', firstHost);
}
