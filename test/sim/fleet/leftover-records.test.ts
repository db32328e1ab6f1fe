/** A switchover's record that could not be deleted must not decide about the VM's next migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeRecordValue } from '../../../src/actors/migration/records.ts';
import type { StoredRecord } from '../../../src/ports/storage.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import { REFERENCE } from '../../protocols/migration-world/migration-script.ts';
import { Site, VM } from './site.ts';

test("a migration deletes its VM's earlier switchover records before it freezes the VM", () => {
  const site = new Site();
  site.start('a');
  const storage = new DiskStorage(site.host('a').disk);
  for (const guestName of [VM, 'other']) {
    const migration = {
      migrationId: guestName,
      guestName,
      to: 'c',
      epoch: 2,
      postcopy: false,
      hasWritableDisks: false,
    };
    const record = encodeRecordValue({
      kind: 'fence',
      value: { ...migration, reference: REFERENCE },
    });
    site.answer<void>((done) => storage.put(`fence/${guestName}`, record, done));
  }
  site.migrate('a', 'b');
  site.exactlyUntil(() => site.copies() === 'a (b)');
  const left = site.answer<readonly StoredRecord[]>((done) => storage.list('fence/', done));
  assert.deepEqual(left.ok && left.value.map(({ key }) => key), ['fence/other']);
});
