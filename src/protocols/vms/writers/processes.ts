/** What one host's processes write to, from their open files and from what their VMs declare. */
import type { HostProcess, WrittenVolume } from '../../../ports/writers.ts';
import { isSameVolume } from './same-volume.ts';

/** These serve a volume to its real writers, or lock it for them. The kernel cuts names to 15 bytes. */
const STORAGE_DAEMONS: ReadonlySet<string> = new Set(
  `blkmapd ceph-osd diod dmeventd ganesha.nfsd glusterfs glusterfsd ietd iscsid istgt libvirtd
   lvmlockd mdmon multipathd nbd-server nbdkit qemu-nbd qemu-pr-helper qemu-storage-da rbd-nbd
   sanlock smbd tcmu-runner tgtd unfsd virtlockd virtqemud virtstoraged`.split(/\s+/),
);

export function isStorageDaemon({ program, qemuArgs }: HostProcess): boolean {
  // A QEMU may be named after what its guest serves.
  if (qemuArgs !== null) return false;
  // Samba appends its client's address.
  return STORAGE_DAEMONS.has(program.replace(/\[.*/, ''));
}

/**
 * Open files do not show which disks are shared or shareable, nor any network disk. A declared file
 * that is not open counts only if the agent may not look.
 */
export function volumesOfProcess(
  { files }: HostProcess,
  declared: readonly WrittenVolume[],
): readonly WrittenVolume[] {
  if (files === null) return declared;
  const openVolumes = files.map((file) => {
    const volume = { ...file, location: file.realPath, ...UNDECLARED };
    return { ...volume, ...declared.find((disk) => isSameFile(disk, volume)), ...file };
  });
  return [...openVolumes, ...declared.filter(({ location }) => !location.startsWith('/'))];
}

/** Whether a path that this host could not resolve may lead to one of the process's files. */
export function hasUnresolvedFile({ files, qemuArgs }: HostProcess): boolean {
  return qemuArgs !== null && (files ?? []).some(({ localId }) => localId === undefined);
}

const UNDECLARED = { servers: [], isShared: false, isShareable: false };

function isSameFile(disk: WrittenVolume, file: WrittenVolume): boolean {
  return disk.localId && file.localId
    ? disk.localId === file.localId
    : isSameVolume(disk, file, true);
}
