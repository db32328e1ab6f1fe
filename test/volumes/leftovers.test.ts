/** Which files a former host lists as a VM's leftovers and deletes, on real files. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { HostLeftovers, type LeftoverDependencies } from '../../src/actors/volumes/leftovers.ts';
import type { FileRequest } from '../../src/actors/volumes/requests.ts';
import { answerVolumeRequest } from '../../src/actors/volumes/volumes.ts';
import { realFileContents } from '../../src/hypervisors/libvirt/real/file-contents.ts';
import { LeftState } from '../../src/hypervisors/libvirt/real/left-state.ts';
import { realLeftoverStore } from '../../src/hypervisors/stopped/real/leftovers.ts';
import { writeRecords } from '../../src/hypervisors/vmm/disks/image-changes.ts';
import { realImageStore } from '../../src/hypervisors/vmm/disks/real-images.ts';
import { realVolumeHost } from '../../src/hypervisors/vmm/volumes/host.ts';
import type { DomainFile, VolumeInspector } from '../../src/ports/volumes.ts';
import { markImagesOutdated } from '../../src/protocols/vmm/disks/records.ts';
import { succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runSteps, type Steps } from '../../src/util/steps.ts';
import { copiedDisk } from '../disks/images.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-leftovers-'));
after(() => fs.rmSync(root, { recursive: true }));
const real = realVolumeHost();
const contents = realFileContents(undefined);
const run = <T>(steps: Steps<T>): Promise<T> =>
  toPromise((done) => runSteps(real.clock, steps, done));

/** Host a, after "db" has migrated to b. A test changes the scene before it acts. */
async function formerHost() {
  const dataDir = fs.mkdtempSync(join(root, 'a-'));
  const [disk, nvram] = [join(dataDir, 'db.raw'), join(dataDir, 'db_VARS.fd')];
  for (const file of [disk, nvram]) fs.writeFileSync(file, 'data');
  const images = realImageStore(dataDir);
  const migration = { vm: 'db', migrationId: 'm1', epoch: 2 };
  const disks = [copiedDisk({ file: disk })];
  await toPromise((done) =>
    writeRecords(images, ({ files }) => markImagesOutdated(disks, migration, files), done),
  );
  await new LeftState(images.records).note('db', async () => [nvram]);
  const scene = {
    history: { lastOwner: 'b', images: [{ file: '/b/db.raw', host: 'b' }] },
    ownership: null as object | null,
    domains: [] as DomainFile[],
    isPeerUp: true,
    isStorageShared: false,
    areHeadersReadable: true,
    /** The files that b has a copy of its own of. */
    peerFiles: ['/b/db.raw', nvram],
    peerDomains: [] as DomainFile[],
  };
  const peerCopy = join(dataDir, 'on-b');
  fs.writeFileSync(peerCopy, 'data');
  const peer: VolumeInspector = {
    ...real,
    machine: 'b',
    contents: {
      ...contents,
      backingFilesOf: (file, done) =>
        scene.areHeadersReadable ? contents.backingFilesOf(file, done) : done(succeeded(null)),
    },
    domainFiles: (done) => done(succeeded(scene.peerDomains)),
    find(file, done) {
      if (scene.isStorageShared && fs.existsSync(file)) return real.find(file, done);
      return scene.peerFiles.includes(file) ? real.find(peerCopy, done) : done(succeeded(null));
    },
  };
  // biome-ignore lint/correctness/useYield: it has nothing to wait for
  function* volumesOfOtherVms() {
    return [];
  }
  const leftovers = new HostLeftovers({
    self: 'a',
    host: real,
    store: realLeftoverStore(dataDir, async () => scene.domains),
    machine: () => ({ get: () => scene.ownership, histories: { get: () => scene.history } }),
    registry: { vmExists: () => true, loggedVolumesFor: () => ({ volumesOfOtherVms }) },
    peers: () => ['b'],
    *ask(_: unknown, request: FileRequest) {
      if (!scene.isPeerUp) return new Map();
      return new Map([['b', succeeded(yield* answerVolumeRequest(peer, request))]]);
    },
  } as unknown as LeftoverDependencies);
  return {
    scene,
    disk,
    nvram,
    list: async () =>
      (await run(leftovers.list({ vm: '', onlyDeleted: false }))).map(({ file }) => file),
    remove: async () => (await run(leftovers.delete('db'))).map((each) => each.keptBecause),
    existing: () => [disk, nvram].filter((file) => fs.existsSync(file)),
  };
}

test('the disk and the state that a VM has left are listed, and deleted together', async () => {
  const { disk, nvram, list, remove, existing } = await formerHost();
  assert.deepEqual(await list(), [disk, nvram]);
  assert.deepEqual(await remove(), ['', '']);
  assert.deepEqual([existing(), await list()], [[], []]);
});

test('nothing is a leftover on the host that has the VM, or to which it is migrating', async () => {
  const { scene, disk, nvram, list, remove, existing } = await formerHost();
  scene.ownership = { owner: 'b', migration: { to: 'a' } };
  assert.deepEqual(await remove(), []);
  scene.ownership = null;
  scene.history.lastOwner = 'a';
  assert.deepEqual(await remove(), []);
  scene.history = { lastOwner: 'b', images: [{ file: disk, host: 'a' }] };
  assert.deepEqual([await list(), existing()], [[nvram], [disk, nvram]]);
});

test('a file that was written since, or that another domain reads, is not deleted', async () => {
  const { scene, disk, nvram, remove, existing } = await formerHost();
  fs.writeFileSync(nvram, 'of another VM');
  fs.symlinkSync(disk, `${disk}.link`);
  scene.domains = [{ vm: 'web', file: `${disk}.link`, role: 'backing', format: 'raw' }];
  assert.deepEqual(await remove(), ['"web" uses it']);
  scene.domains = [];
  fs.utimesSync(disk, 1, 1);
  assert.deepEqual(await remove(), ['it has changed since the VM left']);
  assert.deepEqual(existing(), [disk, nvram]);
});

test("nothing is deleted while the VM's host is unreachable, nor state that it shares", async () => {
  const { scene, disk, nvram, remove, existing } = await formerHost();
  scene.isPeerUp = false;
  assert.match((await remove()).join(), /only copy, because b is unreachable/);
  assert.deepEqual(existing(), [disk, nvram]);
  Object.assign(scene, { isPeerUp: true, isStorageShared: true });
  assert.deepEqual(await remove(), ['', 'b sees the same file']);
});

test("nothing is deleted if the VM's host has lost its own copy", async () => {
  const { scene, disk, nvram, remove, existing } = await formerHost();
  scene.peerFiles = [];
  for (const why of await remove()) assert.match(why, /only copy, because b cannot find/);
  assert.deepEqual(existing(), [disk, nvram]);
});

test("a disk that only the header of another host's overlay names is not deleted", async () => {
  const { scene, disk, remove } = await formerHost();
  const overlay = `${disk}.qcow2`;
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', '-F', 'raw', '-b', disk, overlay]);
  scene.isStorageShared = true;
  scene.peerDomains = [{ vm: 'clone', file: overlay, role: 'disk', format: 'qcow2' }];
  assert.equal((await remove())[0], '"clone" uses it on b');
  scene.areHeadersReadable = false;
  assert.equal((await remove())[0], 'b cannot tell whether it uses it');
});
