/** What travels with a domain besides its XML: snapshots, checkpoints and Open vSwitch port data. */
import type { Snapshot } from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { DomainLaunch, SwitchPortData } from '../../ports/libvirt/launch-data.ts';
import { filesOfSnapshot } from '../../protocols/libvirt/files.ts';
import { checkSnapshotSurvivesCopy } from '../../protocols/libvirt/snapshots.ts';
import { WarningCollector } from '../../protocols/migration/warnings.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { call, type Steps, tryCall } from '../../util/steps.ts';
import type { Domain } from './domain.ts';
import { packSnapshots } from './snapshots.ts';

/** `copiedDiskNames` are the names of the disks that are copied. */
export function* metadataLaunchFields(
  { host, id, record }: Domain,
  snapshots: readonly Snapshot[],
  copiedDiskNames: readonly string[],
): Steps<Pick<DomainLaunch, 'snapshots' | 'portData' | 'warnings'>> {
  const warnings = new WarningCollector();
  for (const snapshot of snapshots) {
    checkSnapshotSurvivesCopy(snapshot, copiedDiskNames);
    const file = filesOfSnapshot(snapshot).find(({ role }) => role === 'snapshotMemory')?.file;
    if (file !== undefined && !isDeclaredShared(file, record.sharedDisks ?? []))
      warnings.warn(
        `snapshot "${snapshot.name}" needs ${file}, which is neither copied nor declared shared`,
      );
  }
  if (host.monitorTaintOf?.(id) === 'foreign')
    warnings.warn(
      'the domain arrives as its XML describes it: if you changed it with "virsh qemu-monitor-command", repeat that at the destination',
    );
  const portData = yield* portDataOf(host, id.uuid, warnings);
  return { snapshots: packSnapshots(snapshots), portData, warnings: warnings.warningsForLaunch };
}

function* portDataOf(
  { switchPorts }: LibvirtDriverHost,
  uuid: string,
  warnings: WarningCollector,
): Steps<SwitchPortData | undefined> {
  if (switchPorts === undefined) return undefined;
  const read = yield* tryCall<SwitchPortData>((done) => switchPorts.read(uuid, done));
  if (!read.ok) warnings.warn(`any Open vSwitch port data stays behind: ${read.error.message}`);
  if (!read.ok || Object.keys(read.value).length === 0) return undefined;
  return read.value;
}

/** Call it after Prepare, which creates the ports. */
export function* applyReceivedMetadata(
  host: LibvirtDriverHost,
  { uuid, portData }: DomainLaunch,
  snapshots: readonly Snapshot[],
): Steps<void> {
  if (snapshots.length === 0) host.snapshots.remove(uuid);
  else yield* call<void>((done) => host.snapshots.write(uuid, snapshots, done));
  const { switchPorts } = host;
  if (switchPorts && portData) yield* call<void>((done) => switchPorts.write(uuid, portData, done));
}
