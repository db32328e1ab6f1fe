import assert from 'node:assert/strict';
import { it } from 'node:test';
import { deviceIdOf } from '../../../src/hypervisors/vmm/definition.ts';
import type { ImageRecord } from '../../../src/ports/vmm/disk-images.ts';
import { VmHistories } from '../../../src/protocols/ownership/history/histories.ts';
import type { HostKnowledge } from '../../../src/protocols/vms/procedure.ts';
import { missedRunReport } from '../../../src/protocols/vms/restart/lost-arrival.ts';

const vm = 'vm';

function copy(disk: string, changes: Partial<ImageRecord> = {}): ImageRecord {
  const image = { disk, file: `/b/${disk}`, format: 'raw', sizeBytes: 1, writtenMs: 0 };
  return { vm, ...image, state: 'here', epoch: 2, migrationId: 'm', ...changes };
}

/** What host b reports of a VM that came from a, with two local disks and a shared one. */
function reportedFiles(...records: readonly ImageRecord[]): readonly string[] | undefined {
  const histories = new VmHistories(() => true);
  const image = { format: 'raw', backingFiles: [], isShared: false };
  const images = [
    { ...image, drive: 'root', file: '/a/root' },
    { ...image, drive: '/machine/peripheral/data/virtio-backend', file: '/a/data' },
    { ...image, drive: 'nfs', file: '/nfs/disk', isShared: true },
  ];
  histories.onOwnerChanged({
    vm,
    owner: 'a',
    epoch: 1,
    by: { type: 'registered' },
    migration: null,
  });
  histories.recordRun({ type: 'ran', vm, host: 'a', epoch: 1, images });
  histories.recordDiskCopy(vm, 'm');
  const by = { type: 'migrated', migrationId: 'm', from: 'a' } as const;
  histories.onOwnerChanged({ vm, owner: 'b', epoch: 2, by, migration: null });
  const knowledge = { self: 'b', log: () => ({ histories }) } as HostKnowledge;
  const facts = { knowledge, imageRecordsOf: () => records, diskNameOf: deviceIdOf };
  return missedRunReport(vm, 2, facts)?.images.map(({ file }) => file);
}

it('a missed report names the copy of each local disk, and keeps a shared one', () => {
  const files = reportedFiles(copy('data'), copy('iso', { isReadOnly: true }), copy('root'));
  assert.deepEqual(files, ['/b/root', '/b/data', '/nfs/disk']);
});

it('nothing is reported unless local disks and current copies match one to one', () => {
  for (const others of [
    [],
    [copy('data', { state: 'arriving' })],
    [copy('data', { epoch: 1 })],
    [copy('data'), copy('data', { file: '/b/other' })],
    [copy('data'), copy('nfs')],
  ])
    assert.equal(reportedFiles(copy('root'), ...others), undefined);
});
