/** Space for incoming disks, on real images and records in a file system of a pretended size. */

import assert from 'node:assert/strict';
import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, test } from 'node:test';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import { deletePartialImages } from '../../src/hypervisors/vmm/disks/image-changes.ts';
import { REAL_IMAGE_FILE_OPERATIONS } from '../../src/hypervisors/vmm/disks/images/files.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import {
  IncomingWithDisks,
  type IncomingWithDisksDependencies,
} from '../../src/hypervisors/vmm/disks/incoming.ts';
import { awaitDecision } from '../../src/hypervisors/vmm/disks/real-images.ts';
import type { FreeSpace, ImageStore, TargetImage } from '../../src/ports/vmm/disk-images.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { describeOpenedTarget } from '../../src/protocols/vmm/disks/intact.ts';
import {
  deletePartialImage,
  keepImageForRetry,
  reserveImage,
} from '../../src/protocols/vmm/disks/records.ts';
import {
  checkAgentSpaceReserve,
  type DiskSpaceContext,
  isPartialImageTooLarge,
  selectImagesToReclaim,
} from '../../src/protocols/vmm/disks/space.ts';
import { chooseTargets, targetFile } from '../../src/protocols/vmm/disks/targets.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, DwcpError, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { answer, applyChanges, copiedDisk, MIB, unused } from './images.ts';

const NO_SPACE_ERROR = { code: 'ERR_DWCP_NO_ROOM' };
let directory: string;
let store: ImageStore;
/** Of 10 MiB, of which the agent keeps 1. */
let freeMib: number;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-space-'));
  freeMib = 10;
  const freeSpaceFor = (file: string, done: Completion<FreeSpace>) => {
    const fileSystem = file.includes('/disks/') ? 1 : 2;
    answer(done, { fileSystem, directory, freeBytes: freeMib * MIB, sizeBytes: 10 * MIB });
  };
  store = {
    files: {
      ...REAL_IMAGE_FILE_OPERATIONS,
      ask: { ...REAL_IMAGE_FILE_OPERATIONS.ask, freeSpaceFor },
    },
    records: new ImageRecords(directory),
  };
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

const decided = async <T>(decision: (view: DiskSpaceContext) => T, vm = 'vm') =>
  awaitDecision(store, (view) => decision({ ...view, vm }));
const fileBytes = (file: string) => statSync(file).size;
const identified = (file: string) =>
  decided(({ files }) => ({ file, identity: files.identityOf(file) }));

async function choose(vm: string, mib: number, target: string | null = null): Promise<TargetImage> {
  const disk = copiedDisk({ usedBytes: mib * MIB, target });
  const coming = { disk, base: null, hasMedium: false };
  return decided((view) => {
    const evidence = unused([targetFile(coming, view)]);
    return chooseTargets([coming], { ...view, epoch: 1, evidence })[0] as TargetImage;
  }, vm);
}

async function copying(vm: string, mib: number): Promise<TargetImage> {
  const target = await choose(vm, mib);
  await applyChanges(store, ({ files }) =>
    reserveImage(target, { vm, migrationId: 'm', epoch: 1 }, files),
  );
  appendFileSync(target.file, Buffer.alloc(mib * MIB, 1));
  freeMib -= mib;
  return target;
}

async function failed(vm: string, mib: number, isPartial = true): Promise<string> {
  const target = await copying(vm, mib);
  const migration = { vm, migrationId: 'm', epoch: 1 };
  await applyChanges(store, ({ files }) => keepImageForRetry(target, migration, files, isPartial));
  return target.file;
}

test('an incoming disk may not use the free space reserved for the agent, but may fill another file system', async () => {
  await choose('vm', 9);
  await assert.rejects(() => choose('vm', 9.5), {
    ...NO_SPACE_ERROR,
    message: /keeps 1.* for its own data/,
  });
  await choose('vm', 10, join(directory, 'elsewhere'));
});

test("a disk copy that grows into the agent's reserved space is stopped, and its partial image is deleted", async () => {
  const target = await copying('vm', 2);
  const check = async (usedBytes: number) =>
    decided((view) => checkAgentSpaceReserve(target, usedBytes, view));
  const isTooLarge = async (image: TargetImage) =>
    decided((view) => isPartialImageTooLarge(image, view));
  await check(0);
  assert.equal(await isTooLarge(target), false);
  freeMib = 0.25;
  await check(3 * MIB);
  await assert.rejects(() => check(0), NO_SPACE_ERROR);
  assert.equal(await isTooLarge(target), true);
  assert.equal(await isTooLarge({ ...target, holds: 'departure' }), false);
  await applyChanges(store, () => deletePartialImage(target.file));
  assert.deepEqual([existsSync(target.file), store.records.all()], [false, []]);
});

test('a partial image is deleted to free space for a new migration, but not a complete, modified or active one', async () => {
  const partial = await failed('partial', 2);
  await failed('whole', 2, false);
  utimesSync(await failed('touched', 2), 1, 1);
  await copying('running', 2);
  const deleted = async (mib: number) => {
    const target = await choose('new', mib);
    return decided((view) => selectImagesToReclaim([target], view), 'new');
  };
  assert.deepEqual(await deleted(1), []);
  assert.deepEqual(
    (await deleted(2.5)).map(({ file }) => file),
    [partial],
  );
  await assert.rejects(() => deleted(4), NO_SPACE_ERROR);
});

async function incomingTo(...targets: TargetImage[]) {
  const succeed = (done: Completion<void>) => done(succeeded(undefined));
  const opened = await decided(({ files }) =>
    targets.map((target) => describeOpenedTarget(target, files)),
  );
  return new IncomingWithDisks({
    memory: { discard: succeed },
    disks: targets.map((target, at) => ({
      target,
      opened: opened[at],
      offer: {},
      writer: { receive: () => {}, close: succeed },
    })),
    migration: { vm: 'vm', migrationId: 'm', epoch: 1 },
    options: {
      description: { launch: EMPTY_LAUNCH, sizeBytes: MIB, pageBytes: 4096 },
      transferId: 1,
    },
    host: store,
    clock: systemClock(),
    reservedTargets: new Set(),
  } as unknown as IncomingWithDisksDependencies);
}

test('a failed migration deletes its large image in the background, and no other takes it meanwhile', async (t) => {
  const target = await copying('vm', 6);
  const incoming = await incomingTo(target);
  const isFreeing = (file: string) => decided(({ files }) => files.isFreeingSpaceFor(file));
  const { ftruncate } = storage;
  const truncating = t.mock.method(
    storage,
    'ftruncate',
    async (...args: Parameters<typeof ftruncate>) => {
      await assert.rejects(choose('vm', 1), /a process uses it/);
      assert.deepEqual(
        [await isFreeing(join(directory, 'new.raw')), await isFreeing('/dev/null')],
        [true, false],
      );
      await ftruncate(...args);
    },
  );
  await toPromise<void>((done) => incoming.discard(done));
  assert.deepEqual(
    [truncating.mock.callCount(), await isFreeing(join(directory, 'new.raw'))],
    [1, false],
  );
  assert.deepEqual([existsSync(target.file), store.records.all()], [false, []]);
});

test('a file that replaces a partial image during its deletion stays', async () => {
  const file = await failed('vm', 2);
  const image = await identified(file);
  const deleting = toPromise<void>((done) => deletePartialImages(store, [image], done));
  appendFileSync(`${file}.new`, 'precious');
  renameSync(`${file}.new`, file);
  await deleting;
  assert.equal(fileBytes(file), 8);
});

test('a failed migration neither deletes nor records a file that has replaced its image', async () => {
  const target = await copying('vm', 6);
  const incoming = await incomingTo(target);
  appendFileSync(`${target.file}.new`, Buffer.alloc(6 * MIB, 2));
  renameSync(`${target.file}.new`, target.file);
  const records = store.records.all();
  await toPromise<void>((done) => incoming.discard(done));
  assert.equal(fileBytes(target.file), 6 * MIB);
  assert.deepEqual(store.records.all(), records);
});

test('a failed migration ends, and leaves its image alone, if the storage hangs', async (t) => {
  const target = await copying('vm', 6);
  const incoming = await incomingTo(target);
  t.mock.method(storage, 'identify', async () => {
    throw new DwcpError('ERR_DWCP_STORAGE', 'it hangs', { errno: 'ETIMEDOUT' });
  });
  await toPromise<void>((done) => incoming.discard(done));
  assert.notEqual(fileBytes(target.file), 0);
});

test('a failed migration leaves its image to a retry that has taken it meanwhile', async () => {
  const target = await copying('vm', 6);
  const incoming = await incomingTo(target);
  const retry = { vm: 'vm', migrationId: 'retry', epoch: 1 };
  await applyChanges(store, ({ files }) =>
    reserveImage({ ...target, holds: 'unknown' }, retry, files),
  );
  await toPromise<void>((done) => incoming.discard(done));
  assert.deepEqual(
    [fileBytes(target.file) > 0, store.records.of('vm')[0]?.migrationId],
    [true, 'retry'],
  );
});

test('a failed migration keeps a partial image that fits once a larger one is deleted', async () => {
  const [small, large] = [await copying('vm', 2), await copying('large', 6)];
  const incoming = await incomingTo(small, large);
  await toPromise<void>((done) => incoming.discard(done));
  assert.deepEqual([existsSync(small.file), existsSync(large.file)], [true, false]);
  assert.equal(store.records.of('vm')[0]?.isAbandoned, true);
});

test('a failed migration deletes a partial image that a full disk keeps it from recording', async () => {
  const [small, large] = [await copying('vm', 2), await copying('large', 6)];
  store.records.write = () => {
    throw new Error('no space left on device');
  };
  const incoming = await incomingTo(small, large);
  await toPromise<void>((done) => incoming.discard(done));
  assert.deepEqual([existsSync(small.file), existsSync(large.file)], [false, false]);
});
