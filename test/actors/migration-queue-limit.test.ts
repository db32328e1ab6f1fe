import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeQueuedMigration } from '../../src/actors/migration/records.ts';
import { MigrationQueue } from '../../src/actors/node/migrations/queue.ts';
import type { Storage } from '../../src/ports/storage.ts';
import { succeeded } from '../../src/util/errors.ts';

test("a request to change a queued migration's bandwidth limit returns only after the new limit is stored", () => {
  const writes: Parameters<Storage['put']>[] = [];
  const storage: Pick<Storage, 'put'> = { put: (...write) => void writes.push(write) };
  const view = {
    recoveredMigrationIds: new Set(),
    guests: new Map(),
    heldStoppedVms: new Set(),
    links: new Map(),
    publish: () => {},
  };
  const sessions = { findByMigrationId: () => undefined, isBeingVerified: () => false };
  const queue = new MigrationQueue({ options: { id: 'a', storage, view }, sessions } as never);
  const context = { effect: (run: () => void) => run() } as never;
  const request = { guestName: 'vm', migrationId: 'm1', transferId: 1, options: { to: 'b' } };
  queue.restore([{ ...request, place: 0, attempt: 1 }], context);

  let answerCount = 0;
  queue.limit('m1', 1000, () => answerCount++, context);
  assert.equal(answerCount, 0);
  const [key, value, done] = writes[0] ?? assert.fail('the record is written');
  assert.equal(decodeQueuedMigration({ key, value }).options.maxBandwidth, 1000);
  done(succeeded(undefined));
  assert.equal(answerCount, 1);
});
