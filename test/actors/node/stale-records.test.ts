import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeRecordValue } from '../../../src/actors/migration/records.ts';
import { type RecoveredNodeState, recover } from '../../../src/actors/node/recovery.ts';
import type { Storage } from '../../../src/ports/storage.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { toPromise } from '../../../src/util/promised.ts';

const reference = { kind: 'qemu', name: 'web', pid: 7, startTicks: 1, socketPath: '/qmp' } as const;

function switchover(migrationId: string, epoch: number) {
  const value = {
    migrationId,
    guestName: 'web',
    to: 'b',
    epoch,
    reference,
    postcopy: false,
    hasWritableDisks: false,
  };
  return { key: `fence/${migrationId}`, value: encodeRecordValue({ kind: 'fence', value }) };
}

test('a restarted agent that finds two switchover records for the same VM process deletes the older record', async () => {
  const records = [switchover('old', 2), switchover('new', 4)];
  const removed: string[] = [];
  const storage: Pick<Storage, 'list' | 'remove'> = {
    list: (prefix, done) => done(succeeded(records.filter(({ key }) => key.startsWith(prefix)))),
    remove: (key, done) => done(succeeded(void removed.push(key))),
  };
  const { frozenMigrations } = await toPromise<RecoveredNodeState>((done) =>
    recover(storage as Storage, new Map(), done),
  );
  assert.deepEqual(
    frozenMigrations.map(({ record }) => record.migrationId),
    ['new'],
  );
  assert.deepEqual(removed, ['fence/old']);
});
