/** Decides whether the paths of a VM lead to the volumes that it last wrote to. */
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import type {
  BlockSamples,
  FoundVolume,
  IdentifiedVolume,
  UnsafeReplica,
} from '../../ports/volumes.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { displayName, isCephImage } from '../vmm/disks/ceph-names.ts';
import { isDeclaredShared } from '../volumes/declared.ts';
import { compareVolumeIdentity, hasSameInode } from '../volumes/identity.ts';

/** One without `top` or `summary` is not checked. */
export interface BackingVolume extends IdentifiedVolume {
  /** The image that the VM writes to above it. */
  readonly top?: string | undefined;
  /** Of its quick samples, by which a copy on another host is recognised. */
  readonly summary?: string | undefined;
}

/** A VM's volumes in the log, as `host` saw them at this `revision` of the VM's history. */
export interface VolumeRecord {
  readonly host: string;
  readonly revision: number;
  readonly volumes: readonly IdentifiedVolume[];
  readonly backing: readonly BackingVolume[];
  /** The disks of a domain that nobody declared shared, but that another host provably sees. */
  readonly provenShared: readonly string[];
  /** Of the shared volumes, once `host` has seen the VM stop. */
  readonly lastWrites?: readonly BlockSamples[] | undefined;
  /** Absent if there are none. */
  readonly unsafeReplicas?: readonly UnsafeReplica[] | undefined;
}

export interface BootFacts {
  readonly vm: string;
  readonly kind: 'qemu' | 'libvirt';
  readonly host: string;
  readonly files: readonly string[];
  readonly sharedDisks: readonly string[];
  /** Whether the VM could start here even if none of its disks were proven shared. */
  readonly canStartWithoutSharingProof: boolean;
  /** The revision of the VM's history at which an operator declared its disks current. */
  readonly currentAt: number | undefined;
}

export function volumesToCheck(boot: BootFacts, record: VolumeRecord): readonly IdentifiedVolume[] {
  if ((boot.currentAt ?? -1) >= record.revision) return [];
  const isHome = record.host === boot.host;
  return record.volumes.filter(({ file, identity: { issued, probe } }) => {
    if (needsIdentityProof(boot, record, file)) return true;
    if (isCephImage(file)) return !isHome;
    // At home a new inode alone is a restored image, but a device's name may go to another disk.
    if (isHome && issued.length > 0) return boot.files.includes(file);
    return isDeclaredShared(file, boot.sharedDisks) && (!isHome || probe !== null);
  });
}

/** The backing files under shared images. A plain QEMU VM's definition has the undeclared ones. */
export function backingVolumesToCheck(
  boot: BootFacts,
  record: VolumeRecord,
): readonly BackingVolume[] {
  if (record.host === boot.host || (boot.currentAt ?? -1) >= record.revision) return [];
  const isFileDeclaredShared = (file: string): boolean => isDeclaredShared(file, boot.sharedDisks);
  return record.backing
    .filter(
      ({ top = '', summary }) => summary && boot.files.includes(top) && isFileDeclaredShared(top),
    )
    .filter(({ file }) => boot.kind === 'libvirt' || isFileDeclaredShared(file));
}

interface RunFacts {
  readonly host: string;
  readonly ownership: VmOwnership | null;
  readonly history: VmHistory | null;
  /** The revision of the VM's history at which an operator declared its disks current. */
  readonly currentAt: number | undefined;
  /** The files that the VM will write to, and no other VM may. */
  readonly exclusiveFiles: readonly string[];
}

/** The samples of the VM's last stop that a start must find. The next run voids them. */
export function samplesToFind(
  { host, ownership, history, currentAt = -1, exclusiveFiles }: RunFacts,
  record: VolumeRecord,
): readonly BlockSamples[] {
  if (record.host === host || record.revision !== history?.revision) return [];
  if (currentAt >= record.revision) return [];
  // A host may have run the VM, and been cut off before it could report that.
  const isOwnStart = ownership?.owner === host && ownership.by.type === 'registered';
  if (ownership !== null && ownership.epoch !== history.ranEpoch && !isOwnStart) return [];
  return (record.lastWrites ?? []).filter(({ file }) => exclusiveFiles.includes(file));
}

/** A declared volume that is missing is no reason to refuse, because a hook may yet activate it. */
export function refusalOfVolume(
  boot: BootFacts,
  record: VolumeRecord,
  { file, identity }: IdentifiedVolume,
  foundVolume: FoundVolume | null,
): DwcpError | null {
  const { vm, host } = boot;
  const verdict = compareVolumeIdentity(identity, foundVolume);
  if (needsIdentityProof(boot, record, file) ? verdict === 'same' : verdict !== 'different')
    return null;
  const isSameHostAndInode =
    record.host === host && foundVolume && hasSameInode(identity, foundVolume.identity);
  if (isSameHostAndInode) return null;
  const what = `${displayName(file)} on ${host} is not the volume that "${vm}" last wrote to on ${record.host}`;
  return wrongVolumeError(boot, what);
}

export function wrongVolumeError(
  { vm, kind, host }: Pick<BootFacts, 'vm' | 'kind' | 'host'>,
  what: string,
): DwcpError {
  const command = kind === 'libvirt' ? 'adopt --libvirt' : 'define';
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Mount or attach the right storage on ${host}, or start the VM on a host that has it. Only if you moved its latest data to this volume yourself, repeat "${shell`dwcp vm ${command} ${vm}`}" with --disks-are-current.`,
  });
}

/** No operator has vouched for this volume, so only its identity lets the VM start here. */
function needsIdentityProof(
  boot: BootFacts,
  { provenShared }: VolumeRecord,
  file: string,
): boolean {
  return (
    !boot.canStartWithoutSharingProof &&
    provenShared.includes(file) &&
    !isDeclaredShared(file, boot.sharedDisks)
  );
}
