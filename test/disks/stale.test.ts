/**
 * Stale images that can be detected only in a running QEMU: in one started by hand, in a
 * destination QEMU, and in backing files.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, test } from 'node:test';
import { type ProcessIdentity, readStartTicks } from '../../src/hypervisors/process/control.ts';
import { qemuGuest } from '../../src/hypervisors/qemu/driver/handle.ts';
import { qemuHypervisor } from '../../src/hypervisors/qemu/driver/qemu-guest.ts';
import { launchQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Guest, GuestDescription } from '../../src/ports/hypervisor.ts';
import type { ImageRecord } from '../../src/ports/vmm/disk-images.ts';
import { toPromise } from '../../src/util/promised.ts';
import { kill } from '../hypervisors/kill.ts';
import { guestProcesses } from '../integration/faults/processes.ts';
import { MIB, makeQcow2, testQemu, writeImageRecord } from './images.ts';

const MACHINE = ['-M', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none'];
const code = 'ERR_DWCP_LOCAL_DISK';
const LEFT = {
  code,
  message: /image\.raw is out of date: "vm1" migrated away and took its disk .*\(epoch 2\)/,
};
const ARRIVING = { code, message: /image\.raw is out of date: .* was only partly copied/ };
let dataDir: string;
let image: string;
let guests: Guest[];

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), 'dwcp-stale-'));
  image = join(dataDir, 'image.raw');
  writeFileSync(image, Buffer.alloc(MIB));
  guests = [];
});

afterEach(async () => {
  for (const guest of guests) guest.detach();
  await Promise.all(qemus().map(kill));
  rmSync(dataDir, { recursive: true, force: true });
});

/** The QEMU processes that have a drive in this test's directory. */
function qemus(): readonly ProcessIdentity[] {
  return guestProcesses('qemu-system')
    .filter(({ args }) => args.some((arg) => arg.includes(`file=${dataDir}/`)))
    .map(({ pid }) => ({ pid, startTicks: readStartTicks(pid) ?? 0 }));
}

async function record(state: ImageRecord['state']): Promise<void> {
  const disk = { disk: 'vda', file: image, format: 'raw', sizeBytes: MIB, writtenMs: 0 };
  await writeImageRecord(dataDir, { ...disk, vm: 'vm1', migrationId: 'm', epoch: 2, state });
}

async function machine(role: 'disk' | 'backing file') {
  const file = role === 'disk' ? image : await makeQcow2(join(dataDir, 'top.qcow2'), MIB, image);
  const drive = `if=virtio,id=vda,format=${role === 'disk' ? 'raw' : 'qcow2'},file=${file}`;
  return { name: 'vm1', args: [...MACHINE, '-drive', drive], sharedDisks: [file] };
}

async function open(options: Parameters<typeof qemuGuest>[0]): Promise<Guest> {
  const guest = await qemuGuest(options).open({ dataDir, qemu: testQemu() });
  guests.push(guest);
  return guest;
}

for (const role of ['disk', 'backing file'] as const) {
  test(`a manually started QEMU with a stale ${role} is not adopted, and keeps running`, async () => {
    const { args, ...vm } = await machine(role);
    const { qmpPath, process } = await launchQemu(testQemu(), args, dataDir);
    await record('left');
    await assert.rejects(open({ ...vm, qmpPath }), LEFT);
    await record('arriving');
    await assert.rejects(open({ ...vm, qmpPath }), ARRIVING);
    await record('here');
    assert.equal((await open({ ...vm, qmpPath })).reference.pid, process.pid);
  });

  test(`a destination QEMU may not use a ${role} that is marked stale, but may use one that is being copied in`, async () => {
    const guest = await open({ ...(await machine(role)), qemu: testQemu() });
    const description = await toPromise<GuestDescription>((done) => guest.vmm?.describe({}, done));
    await toPromise<void>((done) => guest.kill(done));
    const hypervisor = qemuHypervisor({ dataDir, qemu: testQemu() });
    const check = () => toPromise((done) => hypervisor.checkIncoming(description, done));
    await record('left');
    await assert.rejects(check(), LEFT);
    assert.deepEqual(qemus(), []);
    await record('arriving');
    await check();
  });
}

test('starting a VM on a stale backing file is refused, and its QEMU is terminated', async () => {
  const vm = await machine('backing file');
  await record('left');
  await assert.rejects(open({ ...vm, qemu: testQemu() }), LEFT);
  assert.deepEqual(qemus(), []);
});
