/**
 * A VM that migrated to this host, and ended before the log learned that it ran here and from which
 * files. This host's image records name the copies of its disks.
 */

import type { OpenImage, RunReportCommand } from '../../../ports/ownership/history.ts';
import type { ImageRecord } from '../../../ports/vmm/disk-images.ts';
import { unsharedWritableFiles } from '../../libvirt/definition.ts';
import type { HostKnowledge } from '../procedure.ts';

export interface ArrivalFacts {
  readonly knowledge: HostKnowledge;
  /** Empty if one of them is unreadable. */
  readonly imageRecordsOf: (vm: string) => readonly ImageRecord[];
  /** The name that a migration gives to the disk in a drive. */
  readonly diskNameOf: (drive: string) => string;
}

/**
 * The report that the VM's process of `epoch` did not live to cause. Null if the log needs none, or
 * unless the VM's local disks and their copies match one to one.
 */
export function missedRunReport(
  vm: string,
  epoch: number,
  { knowledge, imageRecordsOf, diskNameOf }: ArrivalFacts,
): RunReportCommand | null {
  const { self: host, log } = knowledge;
  const history = log().histories.get(vm);
  if (history?.unreportedOn !== host || history.lastOwner !== host) return null;
  if (history.lastEpoch !== epoch || history.ranEpoch >= epoch || !history.isSameRun) return null;
  // A copy is marked `here` only once it is complete and its migration has committed.
  const records = imageRecordsOf(vm).filter(
    (record) => record.epoch === epoch && record.state === 'here',
  );
  if (records.length === 0) return null;
  const unmatchedCopies = new Set(records.filter(({ isReadOnly }) => !isReadOnly));
  const images: OpenImage[] = [];
  for (const { drive, file, format, host: imageHost } of history.images) {
    if (drive === null) continue;
    const isShared = imageHost === null;
    if (isShared) {
      images.push({ drive, file, format, backingFiles: [], isShared });
      continue;
    }
    const copy = [...unmatchedCopies].find(({ disk }) => disk === diskNameOf(drive));
    // An image without a format cannot be opened from its name alone.
    if (copy === undefined || format === '') return null;
    unmatchedCopies.delete(copy);
    images.push({ drive, file: copy.file, format: copy.format, backingFiles: [], isShared });
  }
  return unmatchedCopies.size === 0 ? { type: 'ran', vm, epoch, host, images } : null;
}

/**
 * Whether a VM that went down with this host during its switchover should boot again. That costs
 * the source's frozen copy, so it is left to the operator unless this host has all that a boot needs.
 */
export function shouldBootLostArrival(vm: string, epoch: number, facts: ArrivalFacts): boolean {
  const { knowledge } = facts;
  const history = knowledge.log().histories.get(vm);
  if (history?.lastEpoch !== epoch || knowledge.hasProcess(vm)) return false;
  // The frozen copy is outdated already.
  if (history.ranEpoch === epoch) return true;
  const [spec, needs] = [knowledge.specOf(vm), knowledge.needsOf(vm)];
  if (spec === null || !needs.ok) return false;
  // Without a writable disk, a claim can safely resume the frozen copy.
  if (knowledge.disksOf(spec).length === 0) return false;
  if (history.unreportedOn === null)
    return needs.value.diskHost === null && knowledge.bootSpec(vm, knowledge.self).ok;
  const report = missedRunReport(vm, epoch, facts);
  if (report === null || spec.kind !== 'libvirt') return report !== null;
  // libvirt may not have defined the domain here, so the log's definition must name the copies. A
  // local NVRAM or TPM came in QEMU's stream, and may never have reached its file.
  const copies = report.images.filter(({ isShared }) => !isShared).map(({ file }) => file);
  const defined = unsharedWritableFiles(spec);
  return copies.length === defined.length && copies.every((file) => defined.includes(file));
}
