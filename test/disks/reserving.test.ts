/** What may happen to the target images of a migration while their records become durable. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { REAL_IMAGE_FILE_OPERATIONS } from '../../src/hypervisors/vmm/disks/images/files.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import {
  type PreparationDependencies,
  prepareWithDisks,
} from '../../src/hypervisors/vmm/disks/prepare-incoming.ts';
import { awaitDecision } from '../../src/hypervisors/vmm/disks/real-images.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import type { ImageFileQueries, ImageRecord } from '../../src/ports/vmm/disk-images.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { markImagesOutdated } from '../../src/protocols/vmm/disks/records.ts';
import { systemClock } from '../../src/system/clock.ts';
import { answer, applyChanges, copiedDisk, MIB } from './images.ts';

const DEPARTURE = { vm: 'db', migrationId: 'earlier', epoch: 2 };

function destination(context: TestContext) {
  const directory = fs.mkdtempSync(join(tmpdir(), 'dwcp-reserving-'));
  context.after(() => fs.rmSync(directory, { recursive: true }));
  const [file, records] = [join(directory, 'disk.raw'), new ImageRecords(directory)];
  const [files, reservedTargets] = [
    { ...REAL_IMAGE_FILE_OPERATIONS, ask: { ...REAL_IMAGE_FILE_OPERATIONS.ask } },
    new Set(),
  ];
  /** Resolves with "opened" when the image is about to be written, or else with the refusal. */
  const reserve = (name = 'db', clock = systemClock()) =>
    new Promise<string>((resolve) => {
      const dependencies = {
        host: { files, records, volumes: realVolumeHost(), openWriter: () => resolve('opened') },
        clock,
        parameters: { copied: [copiedDisk({ target: file })], shared: [] },
        options: { description: { name, launch: EMPTY_LAUNCH }, migrationId: name, epoch: 3 },
        reservedTargets,
      } as unknown as PreparationDependencies;
      prepareWithDisks(dependencies, (outcome) => outcome.ok || resolve(outcome.error.message));
    });
  const during = (method: 'prepare' | 'writeAll', interfere: () => unknown) => {
    const original = records[method];
    context.mock.method(records, method, (...args: unknown[]) => {
      interfere();
      return Reflect.apply(original, records, args);
    });
  };
  const states = () => records.all().map(({ state }) => state);
  /** Records that a VM has left this image. */
  const leave = (image = file, over: Partial<ImageRecord> = {}) =>
    applyChanges({ files, records }, (view) =>
      markImagesOutdated([copiedDisk({ file: image })], DEPARTURE, view.files).map(
        ({ type, record }) => ({ type, record: { ...record, ...over } }),
      ),
    );
  const ask = <T>(query: (queries: ImageFileQueries) => T) =>
    awaitDecision({ files, records }, (view) => query(view.files));
  return { file, files, records, reservedTargets, reserve, during, states, leave, ask };
}

test('a new image is recorded before it is opened, without an fsync on the event loop', async (context) => {
  const { files, reserve, states } = destination(context);
  const blockingSync = context.mock.method(fs, 'fsyncSync');
  const nameSync = context.mock.method(files, 'syncParentDirectory');
  syncBuiltinESMExports();
  assert.equal(await reserve(), 'opened');
  assert.deepEqual(states(), ['arriving']);
  assert.deepEqual([blockingSync.mock.callCount(), nameSync.mock.callCount()], [0, 1]);
});

test('a file that appears while a new image is being created stays', async (context) => {
  const { file, files, reserve, states } = destination(context);
  files.create = (path, done) => {
    fs.writeFileSync(path, 'precious');
    REAL_IMAGE_FILE_OPERATIONS.create(path, done);
  };
  assert.match(await reserve(), /changed while it was being reserved/);
  assert.deepEqual([fs.readFileSync(file, 'utf8'), states()], ['precious', []]);
});

test('two migrations cannot reserve the same target image path, even before the first has stored its record', async (context) => {
  const { records, reserve } = destination(context);
  await new Promise((resolve) => {
    context.mock.method(records, 'prepare', resolve, { times: 1 });
    void reserve();
  });
  assert.match(await reserve('web'), /another migration uses that path/);
});

for (const [step, what] of [
  ['prepare', 'appears at the chosen path'],
  ['writeAll', 'is written to while it is recorded'],
] as const) {
  test(`reserving a target image fails, and leaves the file intact, if a file ${what}`, async (context) => {
    const { file, reservedTargets, reserve, during, states } = destination(context);
    during(step, () => fs.writeFileSync(file, 'precious'));
    assert.match(await reserve(), /changed while it was being reserved/);
    assert.deepEqual(
      [fs.readFileSync(file, 'utf8'), states(), reservedTargets.size],
      ['precious', [], 0],
    );
  });
}

test('reserving an existing target image fails, and keeps its old record, if another process opens it meanwhile', async (context) => {
  const { file, files, reserve, during, states, leave, ask } = destination(context);
  fs.writeFileSync(file, Buffer.alloc(3 * MIB));
  await leave();
  const found = (await ask((queries) => queries.inspect(file))) ?? assert.fail();
  during('writeAll', () => {
    files.ask.inspect = (_, done) => answer(done, { ...found, isBusy: true });
  });
  assert.match(await reserve(), /changed while it was being reserved/);
  assert.deepEqual(states(), ['left']);
});

test('a migration reuses the empty image and the staged record that a stopped agent left', async (context) => {
  const { file, records, reservedTargets, reserve, states } = destination(context);
  await reserve();
  const path = records.all()[0]?.path ?? '';
  fs.renameSync(path, `${path}.staged`);
  fs.truncateSync(file);
  reservedTargets.clear();
  assert.equal(await reserve(), 'opened');
  assert.deepEqual([states(), fs.existsSync(`${path}.staged`)], [['arriving'], false]);
});

test('a partial image is emptied off the event loop before its space is reserved', async (context) => {
  const { file, files, records, reserve, leave, ask } = destination(context);
  const partial = join(records.directoryOf('old'), 'disk.raw');
  records.createDirectory('old');
  fs.writeFileSync(partial, Buffer.alloc(4 * MIB, 1));
  await leave(partial, { vm: 'old', state: 'arriving', isAbandoned: true });
  const full = {
    ...(await ask((queries) => queries.freeSpaceFor(file))),
    freeBytes: 0,
    sizeBytes: 0,
  };
  files.ask.freeSpaceFor = (_, done) => answer(done, full);
  files.resize = (path, sizeBytes, done) => {
    assert.notEqual(path, partial);
    REAL_IMAGE_FILE_OPERATIONS.resize(path, sizeBytes, done);
  };
  assert.equal(await reserve(), 'opened');
  assert.deepEqual([fs.existsSync(partial), records.of('old')], [false, []]);
});

test('a migration waits for the space that another is freeing, and is not refused', async (context) => {
  const { file, files, reserve, ask } = destination(context);
  const space = await ask((queries) => queries.freeSpaceFor(file));
  let polls = 0;
  files.ask.isFreeingSpaceFor = (path, done) => answer(done, path === file && ++polls < 3);
  files.ask.freeSpaceFor = (_, done) =>
    answer(done, polls < 3 ? { ...space, freeBytes: 0 } : space);
  assert.equal(await reserve(), 'opened');
});

test('a migration stops waiting for space that is never freed', async (context) => {
  const { files, reserve } = destination(context);
  const clock = systemClock();
  let nowUs = 0;
  context.mock.method(clock, 'nowUs', () => nowUs);
  context.mock.method(clock, 'setTimer', (atUs: number, fire: () => void) => {
    nowUs = atUs;
    setImmediate(fire);
  });
  files.ask.isFreeingSpaceFor = (_, done) => answer(done, nowUs < 3_600_000_000);
  assert.deepEqual([await reserve('db', clock), nowUs], ['opened', 30_000_000]);
});

/** The VM left an image here, and its disk has grown since. */
async function destinationWithSmallerImage(context: TestContext) {
  const host = destination(context);
  fs.writeFileSync(host.file, Buffer.alloc(MIB, 1));
  await host.leave();
  return host;
}

test('an old image that must be recreated is recorded as incomplete, then emptied off the event loop', async (context) => {
  const { file, files, reserve, states } = await destinationWithSmallerImage(context);
  let statesAtEmptying: string[] = [];
  files.empty = (path, done) => {
    statesAtEmptying = states();
    REAL_IMAGE_FILE_OPERATIONS.empty(path, done);
  };
  assert.deepEqual([await reserve(), statesAtEmptying], ['opened', ['arriving']]);
  assert.ok(fs.readFileSync(file).equals(Buffer.alloc(3 * MIB)));
});

test('a file that replaces an old image while that is emptied stays', async (context) => {
  const { file, files, records, reserve } = await destinationWithSmallerImage(context);
  files.empty = (image, done) => {
    fs.writeFileSync(`${file}.new`, 'precious');
    fs.renameSync(`${file}.new`, file);
    REAL_IMAGE_FILE_OPERATIONS.empty(image, done);
  };
  assert.match(await reserve(), /changed while it was being reserved/);
  assert.equal(fs.readFileSync(file, 'utf8'), 'precious');
  assert.deepEqual(
    await awaitDecision({ files, records }, (view) => view.records.recordsOfFiles([file])),
    [],
  );
});
