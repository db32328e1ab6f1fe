/** What a host refuses to send or to receive of a stopped VM, on real files. */

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';
import { dropOldSnapshots } from '../../src/hypervisors/libvirt/mirrored-snapshots.ts';
import { openSnapshotStore } from '../../src/hypervisors/libvirt/real/snapshots.ts';
import { findStateFiles } from '../../src/hypervisors/libvirt/real/state-files.ts';
import { StoppedDomainDriver } from '../../src/hypervisors/libvirt/real/stopped-vm.ts';
import { packSnapshots } from '../../src/hypervisors/libvirt/snapshots.ts';
import { DEFAULT_QEMU } from '../../src/hypervisors/qemu/driver/qemu-guest.ts';
import { stoppedQemuDriver } from '../../src/hypervisors/qemu/driver/stopped-vm.ts';
import { realStoppedVmHost } from '../../src/hypervisors/stopped/real/host.ts';
import { fingerprintOfImage } from '../../src/hypervisors/storage/image-files.ts';
import { writeRecords } from '../../src/hypervisors/vmm/disks/image-changes.ts';
import type { MigrationRequestOptions } from '../../src/ports/hypervisor.ts';
import type { LibvirtConnection, Snapshot } from '../../src/ports/libvirt/daemon.ts';
import type { VmFile } from '../../src/ports/stopped-vm.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import { selectFiles } from '../../src/protocols/vms/stopped/files.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runStepsWithoutClock } from '../../src/util/steps.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-stopped-'));
after(() => rmSync(dataDir, { recursive: true }));
const imageHost = { dataDir, qemu: DEFAULT_QEMU };
const qemuDriver = stoppedQemuDriver(imageHost);

function create(name: string, content = 'old'): string {
  const file = join(dataDir, name);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, content);
  return file;
}

type UsedFile = { readonly vm: string; readonly file: string };

interface Scene {
  /** What the file held when the VM last left. */
  readonly left?: string;
  readonly options?: MigrationRequestOptions;
  readonly logged?: readonly UsedFile[];
  readonly domains?: readonly UsedFile[];
}

/** Admits a VM whose one file is its state, or a backing file of its disk. */
function admit(given: Pick<VmFile, 'file' | 'use'> & Partial<VmFile>, scene: Scene = {}) {
  const sizes = { sizeBytes: 3, usedBytes: 3, writtenMs: 1 };
  const file = { name: 'it', isShared: false, likeness: '', ...sizes, ...given };
  const driver = {
    ...qemuDriver,
    admit: async () => {},
    filesOf: async () => [{ ...file, format: '' }],
  };
  const drivers = { qemuDriver: driver, libvirtDriver: driver };
  const listDomainFiles = async () =>
    (scene.domains ?? []).map((each) => ({ ...each, role: 'tpm' as const, format: 'raw' }));
  const host = realStoppedVmHost({
    ...imageHost,
    ...drivers,
    listDomainFiles,
    clock: systemClock(),
  });
  if (scene.left !== undefined) {
    writeFileSync(file.file, scene.left);
    host.noteDeparture('db', { kind: 'memory' }, []);
  }
  const image = { drive: 'vda', file: '/top', format: 'qcow2', isShared: true };
  const images = [{ ...image, backingFiles: file.use === 'state' ? [] : [file.file] }];
  const vm = { definition: { kind: 'memory' as const }, files: [file], images };
  const launch = { ...EMPTY_LAUNCH, vm, disks: selectFiles([file], scene.options ?? {}) };
  const used = (scene.logged ?? []).map((each) => {
    return { ...each, identity: null, isIdentifiedByLocalPath: true };
  });
  // biome-ignore lint/correctness/useYield: it has nothing to wait for
  function* volumesOfOtherVms() {
    return used;
  }
  const memory = { memoryBytes: 4096, pageBytes: 4096, machine: {} };
  const logged = { sourceEpoch: 1, volumesOfOtherVms };
  return toPromise((done) =>
    host.admit({ kind: 'stopped', name: 'db', ...memory, launch, logged }, done),
  );
}

test("arriving state replaces neither another VM's state nor a disk", async () => {
  const tpm = { file: create('tpm/tpm2-00.permall'), use: 'state' } as const;
  const others = [{ vm: 'web', file: dirname(tpm.file) }];
  await admit(tpm, { left: 'old', logged: [{ vm: 'web', file: '/elsewhere' }] });
  await assert.rejects(admit(tpm, { logged: others }), /"web" uses that path too/);
  await assert.rejects(admit(tpm, { domains: others }), /"web" uses that path too/);
  await assert.rejects(admit({ ...tpm, sizeBytes: 2 ** 30 }), /it has more than/);
  truncateSync(tpm.file, 2 ** 30);
  await assert.rejects(admit(tpm), /a disk is there/);
});

test('arriving state replaces only what its VM has left, unless the operator gives the file up', async () => {
  const nvram = { file: create('db_VARS.fd', 'notes'), use: 'state' } as const;
  const refusal = /the file exists and is not what this VM left there/;
  await assert.rejects(admit(nvram), refusal);
  await assert.rejects(admit(nvram), { hint: /failover.*--disk it=\S+db_VARS.fd --overwrite/ });
  await admit(nvram, { options: { diskChoices: { it: nvram.file }, overwriteDisks: true } });
  await admit(nvram, { left: 'variables' });
  await assert.rejects(admit({ ...nvram, file: create('copy.fd', 'variables') }), refusal);
  writeFileSync(nvram.file, 'other variables');
  await assert.rejects(admit(nvram), refusal);
});

test('a read-only file that is left out must be at the destination, equal and not out of date', async () => {
  const file = create('base.raw');
  const base = { file, use: 'readOnly', likeness: await fingerprintOfImage(file) } as const;
  const scene = { options: { diskChoices: { it: 'shared' } } };
  await admit(base, scene);
  for (const other of [create('other.raw', 'new'), join(dataDir, 'missing.raw')])
    await assert.rejects(admit({ ...base, file: other }, scene), /is missing .* other content/);
  const image = { disk: 'vda', file, format: 'raw', sizeBytes: 3, writtenMs: 1 } as const;
  const record = { ...image, vm: 'db', migrationId: 'm1', epoch: 2, state: 'left' } as const;
  await toPromise((done) =>
    writeRecords(qemuDriver.disks, () => [{ type: 'writeRecord', record }], done),
  );
  await assert.rejects(admit(base, scene), /base.raw is out of date/);
});

test('a TPM of which only a backup is left does not stay behind unnoticed', async () => {
  const tpm = { name: 'tpm', file: join(dataDir, 'swtpm'), use: 'state', format: '' } as const;
  assert.deepEqual(await findStateFiles(tpm, false), []);
  create('swtpm.dwcp-copy/tpm2/tpm2-00.permall');
  await assert.rejects(findStateFiles(tpm, false), /only a backup of it is left/);
});

function domainDriver(libvirt: object, host: object = {}): StoppedDomainDriver {
  return new StoppedDomainDriver(host as never, libvirt as never);
}

test('a domain does not leave without its snapshots while libvirtd is stopped', async () => {
  const read = (_: string, done: Completion<null>): void => done(succeeded(null));
  const logged = { name: 'db', spec: { kind: 'libvirt', uuid: 'u', xml: '<domain/>' } };
  await assert.rejects(
    domainDriver({ isPresent: () => false, read }).read(logged as never),
    /libvirt does not run/,
  );
});

test("a stopped domain's snapshots are defined once, kept if refused, and deleted children first", async () => {
  const uuid = '00000000-0000-4000-8000-000000000001';
  const xml = `<domain><name>db</name><uuid>${uuid}</uuid></domain>`;
  const snapshotOf = (name: string): Snapshot => {
    const snapshotXml = `<domainsnapshot><name>${name}</name>${xml}</domainsnapshot>`;
    return { kind: 'snapshot', name, xml: snapshotXml, isCurrent: false };
  };
  const snapshots = packSnapshots(['parent', 'child'].map(snapshotOf)) ?? assert.fail();
  const domain = { kind: 'libvirt', uuid, xml, snapshots } as const;
  const answer =
    (value?: unknown) =>
    (...args: unknown[]) =>
      (args.at(-1) as Completion<unknown>)(succeeded(value));
  const listed: Snapshot[] = [];
  const deleted: string[] = [];
  let refusedName = 'child';
  const connection = {
    snapshots: answer(listed),
    defineSnapshot: (_: unknown, snapshot: Snapshot, done: Completion<unknown>) =>
      done(
        snapshot.name === refusedName
          ? failed(new DwcpError('ERR_DWCP_GUEST_FAILED', 'no'))
          : succeeded(listed.push(snapshot)),
      ),
    deleteSnapshotMetadata: (_: unknown, { name }: Snapshot, done: Completion<unknown>) =>
      done(succeeded(deleted.push(name))),
    close: () => {},
  };
  const store = openSnapshotStore(join(dataDir, 'domains'));
  const driver = domainDriver(
    { isPresent: () => true, read: answer({ uuid }), define: answer(), undefine: answer() },
    {
      clock: systemClock(),
      snapshots: store,
      daemon: { connect: answer(connection) },
      checkXmlAndFiles: answer(),
    },
  );
  await driver.install('db', domain);
  assert.deepEqual([listed.length, store.has(uuid)], [1, true]);
  refusedName = '';
  await driver.install('db', domain);
  assert.deepEqual([listed.length, store.has(uuid)], [2, false]);
  const host = { keepDefinition: answer() };
  const libvirt = connection as unknown as LibvirtConnection;
  await toPromise((done) =>
    runStepsWithoutClock(dropOldSnapshots(host, libvirt, { name: 'db', uuid }, listed), done),
  );
  assert.deepEqual(deleted, ['child', 'parent']);
});
