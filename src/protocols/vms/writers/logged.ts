/** The volumes that the cluster's VMs write to, as far as the log knows them. */

import type { WritableDisk } from '../../../ports/vmm/disk-images.ts';
import type { StoredSpec } from '../../../ports/vms.ts';
import type { Writer, WrittenVolume } from '../../../ports/writers.ts';
import { diskLocationOf } from '../../vmm/disks/written-disks.ts';
import { homeHostOf } from '../domains/knowledge.ts';
import { isDeletedDomain } from '../domains/mirror.ts';
import type { HostKnowledge } from '../procedure.ts';

export interface LoggedWriter extends Writer {
  readonly vm: string;
  /** Where the VM runs, or last ran. Empty if that is unknown. */
  readonly host: string;
}

export function runningVms(knowledge: HostKnowledge): readonly LoggedWriter[] {
  return knowledge
    .log()
    .list()
    .map(({ vm, owner }) => ({ vm, host: owner, volumes: loggedVolumesOf(vm, knowledge) }));
}

/** The VMs that run, and those of `definedVms` that are off. Each is read when its turn comes. */
export function* managedVms(
  definedVms: Iterable<string>,
  knowledge: HostKnowledge,
): Iterable<LoggedWriter> {
  const { log, specOf } = knowledge;
  const registeredVms = log()
    .list()
    .map(({ vm }) => vm);
  for (const vm of new Set([...registeredVms, ...definedVms])) {
    const [spec, history, owner] = [specOf(vm), log().histories.get(vm), log().get(vm)?.owner];
    if ((spec === null && owner === undefined) || isDeletedDomain(vm, knowledge)) continue;
    const lastHost = spec?.kind === 'libvirt' ? homeHostOf(spec, history) : history?.lastOwner;
    yield { vm, host: owner ?? lastHost ?? '', volumes: loggedVolumesOf(vm, knowledge) };
  }
}

/** The disks of `spec`, among which those count as shared that another host provably sees. */
export function disksToOpen(
  vm: string,
  spec: StoredSpec,
  knowledge: HostKnowledge,
): readonly WritableDisk[] {
  const { provenShared = [] } = knowledge.volumeRecordOf(vm) ?? {};
  return knowledge
    .disksOf(spec)
    .map((disk) => ({ ...disk, isShared: disk.isShared || provenShared.includes(disk.location) }));
}

export function loggedVolumesOf(vm: string, knowledge: HostKnowledge): readonly WrittenVolume[] {
  const { volumes = [], provenShared = [] } = knowledge.volumeRecordOf(vm) ?? {};
  return currentDisksOf(vm, knowledge).map((disk) => ({
    ...disk,
    isShared: disk.isShared || provenShared.includes(disk.location),
    identity: volumes.find(({ file }) => file === disk.location)?.identity,
  }));
}

/** The owner's report knows of snapshots and hot-plugged disks, and the definition of the rest. */
function currentDisksOf(vm: string, knowledge: HostKnowledge): readonly WritableDisk[] {
  const spec = knowledge.specOf(vm);
  const definedDisks = spec === null ? [] : knowledge.disksOf(spec);
  const history = knowledge.log().histories.get(vm);
  if (!history?.isSameRun) return definedDisks;
  const reportedDisks = history.images.flatMap(({ drive, file, host }) => {
    const place = drive === null ? null : diskLocationOf(file, host === null);
    const { isShareable = true } =
      definedDisks.find(({ location }) => location === place?.location) ?? {};
    return place === null ? [] : { ...place, isShareable };
  });
  return [...reportedDisks, ...definedDisks.filter(({ location }) => !location.startsWith('/'))];
}
