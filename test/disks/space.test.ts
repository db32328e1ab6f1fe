/** Space for incoming disks, on real images and records in a file system of a pretended size. */

import assert from 'node:assert/strict';
import { appendFileSync, existsSync, mkdtempSync, renameSync, rmSync, utimesSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, test } from 'node:test';
import {
  applyImageChanges,
  deletePartialImages,
} from '../../src/hypervisors/vmm/disks/image-changes.ts';
import { REAL_IMAGE_FILE_OPERATIONS } from '../../src/hypervisors/vmm/disks/images/files.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import {
  IncomingWithDisks,
  type IncomingWithDisksDependencies,
} from '../../src/hypervisors/vmm/disks/incoming.ts';
import type { ImageStore, TargetImage } from '../../src/ports/vmm/disk-images.ts';
import {
  deletePartialImage,
  keepImageForRetry,
  reserveImage,
} from '../../src/protocols/vmm/disks/records.ts';
import {
  checkAgentSpaceReserve,
  isPartialImageTooLarge,
  selectImagesToReclaim,
} from '../../src/protocols/vmm/disks/space.ts';
import { chooseTargets, targetFile } from '../../src/protocols/vmm/disks/targets.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, DwcpError, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { applyAtOnce, copiedDisk, MIB, unused } from './images.ts';

const NO_SPACE_ERROR = { code: 'ERR_DWCP_NO_ROOM' };
let directory: string;
let store: ImageStore;
/** Of 10 MiB, of which the agent keeps 1. */
let freeMib: number;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-space-'));
  freeMib = 10;
  const freeSpaceFor = (file: string) => {
    const fileSystem = file.includes('/disks/') ? 1 : 2;
    return { fileSystem, directory, freeBytes: freeMib * MIB, sizeBytes: 10 * MIB };
  };
  store = {
    files: { ...REAL_IMAGE_FILE_OPERATIONS, freeSpaceFor },
    records: new ImageRecords(directory),
  };
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

function choose(vm: string, mib: number, target: string | null = null): TargetImage {
  const disk = copiedDisk({ usedBytes: mib * MIB, target });
  const arrival = { ...store, vm, epoch: 1 };
  const coming = { disk, base: null, hasMedium: false };
  return chooseTargets([coming], {
    ...arrival,
    evidence: unused([targetFile(coming, arrival)]),
  })[0] as TargetImage;
}

function copying(vm: string, mib: number): TargetImage {
  const target = choose(vm, mib);
  applyAtOnce(store, reserveImage(target, { vm, migrationId: 'm', epoch: 1 }, store.files));
  appendFileSync(target.file, Buffer.alloc(mib * MIB, 1));
  freeMib -= mib;
  return target;
}

function failed(vm: string, mib: number, isPartial = true): string {
  const target = copying(vm, mib);
  const migration = { vm, migrationId: 'm', epoch: 1 };
  applyImageChanges(store, keepImageForRetry(target, migration, store.files, isPartial));
  return target.file;
}

test('an incoming disk may not use the free space reserved for the agent, but may fill another file system', () => {
  choose('vm', 9);
  assert.throws(() => choose('vm', 9.5), {
    ...NO_SPACE_ERROR,
    message: /keeps 1.* for its own data/,
  });
  choose('vm', 10, join(directory, 'elsewhere'));
});

test("a disk copy that grows into the agent's reserved space is stopped, and its partial image is deleted", () => {
  const target = copying('vm', 2);
  const view = { ...store, vm: 'vm' };
  checkAgentSpaceReserve(target, 0, view);
  assert.equal(isPartialImageTooLarge(target, view), false);
  freeMib = 0.25;
  checkAgentSpaceReserve(target, 3 * MIB, view);
  assert.throws(() => checkAgentSpaceReserve(target, 0, view), NO_SPACE_ERROR);
  assert.equal(isPartialImageTooLarge(target, view), true);
  assert.equal(isPartialImageTooLarge({ ...target, holds: 'departure' }, view), false);
  applyImageChanges(store, deletePartialImage(target.file));
  assert.deepEqual([existsSync(target.file), store.records.all()], [false, []]);
});

test('a partial image is deleted to free space for a new migration, but not a complete, modified or active one', () => {
  const partial = failed('partial', 2);
  failed('whole', 2, false);
  utimesSync(failed('touched', 2), 1, 1);
  copying('running', 2);
  const deleted = (mib: number) =>
    selectImagesToReclaim([choose('new', mib)], { ...store, vm: 'new' });
  assert.deepEqual(deleted(1), []);
  assert.deepEqual(
    deleted(2.5).map(({ file }) => file),
    [partial],
  );
  assert.throws(() => deleted(4), NO_SPACE_ERROR);
});

function incomingTo(...targets: TargetImage[]) {
  const succeed = (done: Completion<void>) => done(succeeded(undefined));
  return new IncomingWithDisks({
    memory: { discard: succeed },
    disks: targets.map((target) => ({
      target,
      offer: {},
      writer: { receive: () => {}, close: succeed },
    })),
    migration: { vm: 'vm', migrationId: 'm', epoch: 1 },
    options: { description: { launch: {}, sizeBytes: MIB, pageBytes: 4096 }, transferId: 1 },
    host: store,
    clock: systemClock(),
    reservedTargets: new Set(),
  } as unknown as IncomingWithDisksDependencies);
}

test('a failed migration deletes its large image in the background, and no other takes it meanwhile', async () => {
  const target = copying('vm', 6);
  const incoming = incomingTo(target);
  const discarded = toPromise<void>((done) => incoming.discard(done));
  assert.throws(() => choose('vm', 1), /a process uses it/);
  assert.ok(store.files.isFreeingSpaceFor(join(directory, 'new.raw')));
  assert.ok(!store.files.isFreeingSpaceFor('/dev/null'));
  await discarded;
  assert.ok(!store.files.isFreeingSpaceFor(join(directory, 'new.raw')));
  assert.deepEqual([existsSync(target.file), store.records.all()], [false, []]);
});

test('a file that replaces a partial image during its deletion stays', async () => {
  const file = failed('vm', 2);
  const deleted = toPromise<void>((done) => deletePartialImages(store, [{ file }], done));
  rmSync(file);
  appendFileSync(file, 'precious');
  await deleted;
  assert.equal(store.files.inspect(file)?.fileBytes, 8);
});

test('a failed migration neither deletes nor records a file that has replaced its image', async () => {
  const target = copying('vm', 6);
  const incoming = incomingTo(target);
  appendFileSync(`${target.file}.new`, Buffer.alloc(6 * MIB, 2));
  renameSync(`${target.file}.new`, target.file);
  const records = store.records.all();
  await toPromise<void>((done) => incoming.discard(done));
  assert.equal(store.files.inspect(target.file)?.fileBytes, 6 * MIB);
  assert.deepEqual(store.records.all(), records);
});

test('a failed migration ends, and leaves its image alone, if the storage hangs', async (t) => {
  const target = copying('vm', 6);
  const incoming = incomingTo(target);
  const hang = t.mock.method(store.files, 'identityOf', () => {
    throw new DwcpError('ERR_DWCP_STORAGE', 'it hangs', { errno: 'ETIMEDOUT' });
  });
  await toPromise<void>((done) => incoming.discard(done));
  await assert.rejects(
    toPromise((done) => deletePartialImages(store, [target], done)),
    /it hangs/,
  );
  hang.mock.restore();
  assert.notEqual(store.files.inspect(target.file), null);
});

test('a failed migration keeps a partial image that fits once a larger one is deleted', async () => {
  const [small, large] = [copying('vm', 2), copying('large', 6)];
  await toPromise<void>((done) => incomingTo(small, large).discard(done));
  assert.deepEqual([existsSync(small.file), existsSync(large.file)], [true, false]);
  assert.equal(store.records.of('vm')[0]?.isAbandoned, true);
});

test('a failed migration deletes a partial image that a full disk keeps it from recording', async () => {
  const [small, large] = [copying('vm', 2), copying('large', 6)];
  store.records.write = () => {
    throw new Error('no space left on device');
  };
  await toPromise<void>((done) => incomingTo(small, large).discard(done));
  assert.deepEqual([existsSync(small.file), existsSync(large.file)], [false, false]);
});
