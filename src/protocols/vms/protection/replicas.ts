/**
 * What replicated disks mean for a failover. After a crash nobody has samples of the VM's last writes,
 * so only the storage itself can keep the VM from booting on a replica that has fallen behind.
 */

import type { IdentifiedVolume, UnsafeReplica } from '../../../ports/volumes.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isDeclaredShared } from '../../volumes/declared.ts';
import { hasStorageIdentity } from '../../volumes/identity.ts';
import type { VolumeRecord } from '../boot-volumes.ts';

/** A record outlasts a new definition, which may no longer have the disk. */
export function unsafeReplicaOf(
  record: VolumeRecord | null | undefined,
  sharedDisks: readonly string[],
): UnsafeReplica | undefined {
  return record?.unsafeReplicas?.find(
    ({ file }) => isDeclaredShared(file, sharedDisks) || record.provenShared.includes(file),
  );
}

export function replicaObstacle({ file, flaw }: UnsafeReplica): {
  readonly reason: string;
  readonly remedy: string;
} {
  return {
    reason: `its disk ${file} ${flaw}, so a failover could boot from an outdated replica`,
    remedy:
      'Use DRBD 9 with "quorum majority" and protocol C, or move the disk to shared storage. dwcp looks again every minute while the VM runs.',
  };
}

/** Null if the VM's last host has reported no such disk. */
export function unsafeFailoverError(vm: string, record: VolumeRecord | null): DwcpError | null {
  const [replica] = record?.unsafeReplicas ?? [];
  if (replica === undefined) return null;
  const what = `"${vm}" cannot fail over: its disk ${replica.file} ${replica.flaw}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Bring its host back. If you know that another replica has its last writes, use "dwcp host claim".',
  });
}

export function unidentifiedDeviceWarnings(
  vm: string,
  volumes: readonly IdentifiedVolume[],
): readonly string[] {
  const files = volumes
    .filter(({ file, identity }) => file.startsWith('/') && identity.isDevice)
    .filter(({ identity }) => !hasStorageIdentity(identity))
    .map(({ file }) => file);
  return [...new Set(files)].map(
    (file) =>
      `the disk ${file} of ${vm} has no identity, so a failover boots from whatever another host has at that path. If it is a replica, make sure that an outdated one cannot be opened`,
  );
}
