/** How the pure disk rules get their answers from storage that may be slow. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { StorageCalls } from '../../src/hypervisors/storage/calls.ts';
import { recordImagesInUse, writeRecords } from '../../src/hypervisors/vmm/disks/image-changes.ts';
import { awaitDecision, realImageStore } from '../../src/hypervisors/vmm/disks/real-images.ts';
import type { ReadOnlyImageStore } from '../../src/ports/vmm/disk-images.ts';
import { markImagesCurrent, markImagesOutdated } from '../../src/protocols/vmm/disks/records.ts';
import { succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { attempt, runStepsWithoutClock } from '../../src/util/steps.ts';
import { copiedDisk, writeImageRecord } from './images.ts';

const MIGRATION = { vm: 'db', migrationId: 'first', epoch: 2 };

function host(t: TestContext) {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-decide-'));
  t.after(() => rmSync(dataDir, { recursive: true }));
  const file = join(dataDir, 'disk.raw');
  writeFileSync(file, 'data');
  const store = realImageStore(dataDir);
  const image = { disk: 'vda', file, format: 'raw', sizeBytes: 4, writtenMs: 0 };
  const calls = t.mock.method(StorageCalls.prototype, 'run').mock;
  const states = () => store.records.of('db').map(({ state }) => state);
  const recordInUse = () =>
    toPromise((done) => runStepsWithoutClock(recordImagesInUse(store, 'db', [file]), done));
  return { dataDir, file, store, image, calls, states, recordInUse };
}

test('a rule that catches errors still gets the true answer, and each question is asked once', async (t) => {
  const { file, store, calls } = host(t);
  const sizes = await awaitDecision(store, ({ files }) =>
    [file, file].map((each) => attempt(() => files.fileBytes(each))),
  );
  assert.deepEqual([sizes.map((size) => size.ok && size.value), calls.callCount()], [[4, 4], 1]);
});

test('the marks of a switchover take few calls, and a VM whose images are current takes none', async (t) => {
  const { file, store, calls, states, recordInUse } = host(t);
  await toPromise<void>((done) =>
    writeRecords(
      store,
      ({ files }) => markImagesOutdated([copiedDisk({ file })], MIGRATION, files),
      done,
    ),
  );
  await toPromise<void>((done) =>
    writeRecords(store, (view) => markImagesCurrent('db', [file], view), done),
  );
  await recordInUse();
  // Only a file system without birth times needs the real path.
  const operations = calls.calls
    .map((call) => call.arguments[0].operation)
    .filter((name) => name !== 'realpath');
  assert.deepEqual([operations, states()], [['stat', 'identify', 'identify'], ['here']]);
});

test('a mark that is closed while the storage is asked is never written', async (t) => {
  const { file, store, states } = host(t);
  const writeAll = t.mock.method(store.records, 'writeAll').mock;
  await toPromise<void>((done) => {
    const decision = ({ files }: ReadOnlyImageStore) => {
      const writes = markImagesOutdated([copiedDisk({ file })], MIGRATION, files);
      files.identityOf(file);
      done(succeeded(undefined));
      return writes;
    };
    writeRecords(store, decision, () => assert.fail('it was closed')).close();
  });
  assert.deepEqual([writeAll.callCount(), states()], [0, []]);
});

test('a slow answer does not undo the mark of a migration that began meanwhile', async (t) => {
  const { dataDir, store, image, states, recordInUse } = host(t);
  await writeImageRecord(dataDir, { ...MIGRATION, ...image, state: 'arriving' });
  const departure = { ...MIGRATION, ...image, migrationId: 'next', state: 'left' } as const;
  const identified = await awaitDecision(store, ({ records }) => records.identify(departure));
  const recording = recordInUse();
  store.records.write(identified);
  await recording;
  assert.deepEqual(states(), ['left']);
});
