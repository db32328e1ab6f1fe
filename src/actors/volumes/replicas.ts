/** Looks for replicas among a VM's shared volumes, as this host has them. */

import { identifyVolumes } from '../../hypervisors/vmm/volumes/inspect.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import type { UnsafeReplica, VolumeInspector } from '../../ports/volumes.ts';
import type { VolumeRecord } from '../../protocols/vms/boot-volumes.ts';
import { cannotProtectError } from '../../protocols/vms/protection/obstacles.ts';
import {
  replicaObstacle,
  unidentifiedDeviceWarnings,
} from '../../protocols/vms/protection/replicas.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { call, type Steps } from '../../util/steps.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';

export function* findUnsafeReplicas(
  { findReplicationFlaw }: VolumeInspector,
  files: readonly string[],
): Steps<readonly UnsafeReplica[]> {
  if (findReplicationFlaw === undefined) return [];
  const replicas: UnsafeReplica[] = [];
  for (const file of new Set(files)) {
    const flaw = yield* call<string | null>((done) => findReplicationFlaw(file, done));
    if (flaw !== null) replicas.push({ file, flaw });
  }
  return replicas;
}

/** The log knows the volumes only of a VM that has run, so `protect` also looks at this host's. */
export function* refuseUnsafeReplicas(
  host: VolumeInspector,
  vm: string,
  spec: StoredSpec,
): Steps<void> {
  const [replica] = yield* findUnsafeReplicas(host, sharedPathsOf(spec));
  if (replica !== undefined) throw cannotProtectError(vm, replicaObstacle(replica));
}

/** Names the devices without an identity, here or on the VM's last host. */
export function* warnOfUnidentifiedDevices(
  host: VolumeInspector,
  vm: string,
  spec: StoredSpec,
  record: VolumeRecord | null,
): Steps<readonly string[]> {
  const paths = sharedPathsOf(spec);
  const logged = record?.volumes.filter(({ file }) => paths.includes(file)) ?? [];
  return unidentifiedDeviceWarnings(vm, [...logged, ...(yield* identifyVolumes(host, paths))]);
}

function sharedPathsOf(spec: StoredSpec): readonly string[] {
  if (spec.kind === 'memory') return [];
  return writableDisksOfSpec(spec)
    .map(({ location }) => location)
    .filter((location) => location.startsWith('/') && isDeclaredShared(location, spec.sharedDisks));
}
