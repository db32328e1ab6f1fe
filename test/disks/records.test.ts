/** How image records change when a migration ends. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ReadOnlyImageStore } from '../../src/ports/vmm/disk-images.ts';
import { markImagesCurrent } from '../../src/protocols/vmm/disks/records.ts';

test("a running VM's images that are still recorded as incoming or stale are marked current", () => {
  const stored = ['arriving', 'left', 'here'].map((state) => ({ file: `/${state}`, state }));
  const view = {
    records: { recordsOfFiles: () => stored },
    files: {},
  } as unknown as ReadOnlyImageStore;
  const changes = markImagesCurrent('db', ['/arriving', '/left', '/here'], view);
  assert.deepEqual(
    changes.map((change) => 'record' in change && `${change.record.file} ${change.record.state}`),
    ['/arriving here', '/left here'],
  );
});
