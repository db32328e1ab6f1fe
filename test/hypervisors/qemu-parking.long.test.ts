/** Parks a real QEMU of each supported release, and starts a second one on its storage. */
import assert from 'node:assert/strict';
import { execFileSync, type StdioOptions, spawn, spawnSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, type TestContext, test } from 'node:test';
import { fileLocksOf } from '../../src/hypervisors/process/find.ts';
import { qemuGuest } from '../../src/hypervisors/qemu/driver/handle.ts';
import { qemuHypervisor } from '../../src/hypervisors/qemu/driver/qemu-guest.ts';
import type { RealQemuGuest } from '../../src/hypervisors/qemu/real/guest.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { toPromise } from '../../src/util/promised.ts';
import { makeQcow2 } from '../disks/images.ts';
import { until } from '../util/until.ts';

const root = mkdtempSync(join(tmpdir(), 'dwcp-parking-'));
after(() => rmSync(root, { recursive: true, force: true }));
const [firmware, writer] = [join(root, 'button.bin'), join(root, 'writer.bin')];
execFileSync('node', ['scripts/guests/counter.mjs', firmware, 'button', 'SUSPENDS=1']);
execFileSync('node', ['scripts/guests/counter.mjs', writer, 'writer']);

const MACHINE = ['-machine', 'pc,accel=tcg', '-m', '16', '-nodefaults', '-display', 'none'];
const SWTPM_STDIO: StdioOptions = ['ignore', 'ignore', 'pipe', 'pipe'];

const park = (guest: RealQemuGuest) => toPromise<void>((done) => guest.parking.park(done));
const unpark = (guest: RealQemuGuest) => toPromise<void>((done) => guest.parking.unpark(done));
const kill = (guest: RealQemuGuest) => toPromise<void>((done) => guest.kill(done));
const ask = <T>(guest: RealQemuGuest, command: string, args = {}): Promise<T> =>
  guest.qmp().then((qmp) => qmp.ask(command, args) as Promise<T>);
const statusOf = async (guest: RealQemuGuest) =>
  (await ask<{ status: string }>(guest, 'query-status')).status;
const diskIo = (guest: RealQemuGuest, io: string) =>
  ask<string>(guest, 'human-monitor-command', { 'command-line': `qemu-io disk "${io}"` });

/** A VM whose last write is still in QEMU's cache. `start` boots another copy, as another host would. */
async function startVm(t: TestContext, qemu: QemuBinary, hasTpm = false) {
  const directory = mkdtempSync(join(root, 'vm-'));
  const disk = await makeQcow2(join(directory, 'disk.qcow2'), 2 ** 24);
  const tpm = join(directory, 'tpm');
  mkdirSync(tpm);
  const args = [
    ...MACHINE,
    ...['-bios', firmware, '-drive', `if=virtio,id=disk,format=qcow2,cache=unsafe,file=${disk}`],
    ...(hasTpm
      ? ['-chardev', `socket,id=c,path=${tpm}/s`, '-tpmdev', 'emulator,id=t,chardev=c']
      : []),
    ...(hasTpm ? ['-device', 'tpm-tis,tpmdev=t'] : []),
  ];
  const start = async (dataDir = mkdtempSync(join(directory, 'host-'))) => {
    const handle = qemuGuest({ name: 'vm', args, qemu, mayCreateTpm: true });
    const guest = (await handle.open({ dataDir })) as RealQemuGuest;
    t.after(() => kill(guest));
    return guest;
  };
  const dataDir = join(directory, 'host');
  const guest = await start(dataDir);
  await diskIo(guest, 'write -P 7 1M 64k');
  const restartAgent = async (): Promise<RealQemuGuest> => {
    guest.detach();
    const adopted = (await toPromise<unknown>((done) =>
      qemuHypervisor({ dataDir, qemu }).adopt(guest.reference, done),
    )) as RealQemuGuest;
    t.after(() => adopted.detach());
    return adopted;
  };
  return { guest, disk, tpm, start, restartAgent };
}

/** A VM that writes to its disk until that fails. An unallocated place leaves metadata to flush. */
async function startFailingVm(t: TestContext, qemu: QemuBinary, isAllocated: boolean) {
  const dataDir = mkdtempSync(join(root, 'vm-'));
  const disk = await makeQcow2(join(dataDir, 'disk.qcow2'), 2 ** 24);
  if (isAllocated) execFileSync('qemu-io', ['-c', 'write -P 0 0 64k', disk]);
  const rules = join(dataDir, 'rules');
  writeFileSync(rules, '[inject-error]\nevent = "write_aio"\niotype = "write"\nerrno = "28"\n');
  const drive = `if=ide,format=qcow2,file=blkdebug:${rules}:${disk}`;
  const args = [...MACHINE, '-bios', writer, '-drive', drive];
  const guest = (await qemuGuest({ name: 'vm', args, qemu }).open({ dataDir })) as RealQemuGuest;
  t.after(() => kill(guest));
  await until(async () => (await statusOf(guest)) === 'io-error', 'a write fails');
  return guest;
}

for (const suite of [['--suite', 'bookworm'], []]) {
  const found = execFileSync('node', ['scripts/qemu.mjs', ...suite], { encoding: 'utf8' });
  const { version, ...qemu } = JSON.parse(found) as QemuBinary & { version: string };

  test(`QEMU ${version}: a second QEMU starts on a parked VM's disk, which the first never writes to again`, async (t) => {
    const { guest, disk, start } = await startVm(t, qemu);
    await assert.rejects(start(), /lock/);
    await park(guest);
    await toPromise<void>((done) => guest.unfreeze(done));
    await park(guest);
    assert.ok(guest.process.isFrozen());
    assert.equal(spawnSync('qemu-io', ['-c', 'read -P 7 1M 64k', disk]).status, 0);

    const successor = await start();
    await diskIo(successor, 'write -P 8 2M 64k');
    await assert.rejects(unpark(guest), /lock/);
    assert.equal(await statusOf(guest), 'paused');
    await kill(successor);
    const image = readFileSync(disk);
    process.kill(guest.reference.pid, 'SIGTERM');
    await until(() => guest.process.exitError() !== null, 'the first QEMU exits');
    assert.ok(image.equals(readFileSync(disk)));
  });

  test(`QEMU ${version}: unpark takes the locks back, and leaves a VM running or paused as it was`, async (t) => {
    const { guest, start } = await startVm(t, qemu);
    for (const status of ['running', 'paused', 'paused']) {
      if (status === 'paused') await ask(guest, 'stop');
      await park(guest);
      await unpark(guest);
      assert.equal(await statusOf(guest), status);
      await assert.rejects(start(), /lock/);
    }
    await toPromise<void>((done) => guest.unpause(done));
    await Promise.all([assert.rejects(park(guest), /was not parked/), unpark(guest)]);
    assert.equal(await statusOf(guest), 'running');
    assert.equal(await diskIo(guest, 'write -q 0 4k'), '');
  });

  test(`QEMU ${version}: a VM is parked in the middle of a migration, and after one that has completed`, async (t) => {
    const { guest, start } = await startVm(t, qemu);
    const migrate = async (bytesPerSec: number, status: string): Promise<void> => {
      await ask(guest, 'migrate-set-parameters', { 'max-bandwidth': bytesPerSec });
      await ask(guest, 'migrate', { uri: 'exec:cat > /dev/null' });
      const hasReached = async () =>
        (await ask<{ status: string }>(guest, 'query-migrate')).status === status;
      await until(hasReached, `the migration is ${status}`);
    };
    await migrate(1024, 'active');
    await park(guest);
    await unpark(guest);
    assert.equal(await statusOf(guest), 'running');
    await migrate(2 ** 30, 'completed');
    await park(guest);
    await start();
  });

  test(`QEMU ${version}: a sleeping VM is parked, and sleeps on afterwards`, async (t) => {
    const { guest, start } = await startVm(t, qemu);
    await until(async () => {
      await ask(guest, 'system_powerdown');
      return (await statusOf(guest)) === 'suspended';
    }, 'the guest sleeps');
    await park(guest);
    await kill(await start());
    await unpark(guest);
    assert.equal(await statusOf(guest), 'suspended');
    await assert.rejects(start(), /lock/);
  });

  test(`QEMU ${version}: a VM with an I/O error is parked, unless QEMU still has a write to flush`, async (t) => {
    const flushed = await startFailingVm(t, qemu, true);
    await park(flushed);
    await unpark(flushed);
    assert.equal(await statusOf(flushed), 'io-error');
    const unflushed = await startFailingVm(t, qemu, false);
    await assert.rejects(park(unflushed), /inactivate/);
    await unpark(unflushed);
    assert.equal(await statusOf(unflushed), 'io-error');
  });

  test(`QEMU ${version}: a VM is parked without a write to the data directory, but not while a signal has stopped it`, async (t) => {
    const { guest } = await startVm(t, qemu);
    process.kill(guest.reference.pid, 'SIGSTOP');
    await until(() => guest.process.isFrozen(), 'it has stopped');
    await assert.rejects(park(guest), /a signal from outside/);
    process.kill(guest.reference.pid, 'SIGCONT');
    await until(() => !guest.process.isFrozen(), 'it continues');
    const lastChange = () => statSync(guest.runDirectory, { bigint: true }).mtimeNs;
    const changeBefore = lastChange();
    await park(guest);
    await unpark(guest);
    assert.deepEqual([await statusOf(guest), lastChange()], ['running', changeBefore]);
  });

  test(`QEMU ${version}: the next agent finds a VM parked, and resumes it`, async (t) => {
    const { guest, restartAgent } = await startVm(t, qemu);
    await park(guest);
    const adopted = await restartAgent();
    assert.ok(adopted.parking.isParked);
    await toPromise<void>((done) => adopted.unfreeze(done));
    assert.deepEqual([await statusOf(adopted), adopted.parking.isParked], ['running', false]);
  });

  test(`QEMU ${version}: a second swtpm can lock a parked VM's TPM state, until the VM continues`, async (t) => {
    const { guest, tpm, restartAgent } = await startVm(t, qemu, true);
    assert.equal(startSecondSwtpm(tpm), false);
    await park(guest);
    await park(guest);
    assert.equal(startSecondSwtpm(tpm), true);
    const adopted = await restartAgent();
    await unpark(adopted);
    assert.equal(await statusOf(adopted), 'running');
    assert.equal(startSecondSwtpm(tpm), false);
    await park(adopted);
    await kill(adopted);
    assert.ok(!existsSync(join(stateDirectoryOf(tpm), 'left')));
    assert.equal(startSecondSwtpm(tpm), true);
  });

  test(`QEMU ${version}: a parked VM does not continue while another swtpm has its TPM state`, async (t) => {
    const { guest, tpm } = await startVm(t, qemu, true);
    await park(guest);
    const successor = spawn('swtpm', secondSwtpmArguments(tpm), { stdio: SWTPM_STDIO });
    t.after(() => successor.kill('SIGKILL'));
    await until(() => fileLocksOf(successor.pid ?? 0).length > 0, 'it has the lock');
    await assert.rejects(unpark(guest), /another swtpm has the lock/);
    assert.ok(guest.process.isFrozen());
  });

  for (const job of ['drive-backup', 'drive-mirror']) {
    test(`QEMU ${version}: parking cancels a ${job}, and the VM keeps its disk`, async (t) => {
      const { guest, disk, start } = await startVm(t, qemu);
      await diskIo(guest, 'write -P 9 4M 8M');
      const copy = { device: 'disk', target: `${disk}.copy`, format: 'qcow2', sync: 'full' };
      await ask(guest, job, { ...copy, speed: 1 });
      await park(guest);
      assert.equal(spawnSync('qemu-io', ['-c', 'read -P 9 4M 8M', disk]).status, 0);
      await unpark(guest);
      assert.deepEqual(await ask(guest, 'query-block-jobs'), []);
      assert.equal(await statusOf(guest), 'running');
      await assert.rejects(start(), /lock/);
    });
  }

  for (const writable of [true, false]) {
    test(`QEMU ${version}: parking ${writable ? 'closes a writable' : 'keeps a read-only'} NBD export`, async (t) => {
      const { guest, disk, start } = await startVm(t, qemu);
      await ask(guest, 'nbd-server-start', { addr: { type: 'unix', data: { path: `${disk}.s` } } });
      // The guest's device shares its disk with no other writer.
      await ask(guest, 'blockdev-add', { driver: 'null-co', 'node-name': 'other' });
      await ask(guest, 'nbd-server-add', { device: writable ? 'other' : 'disk', writable });
      await park(guest);
      await kill(await start());
      await unpark(guest);
      assert.equal((await ask<unknown[]>(guest, 'query-block-exports')).length, writable ? 0 : 1);
      assert.equal(await diskIo(guest, 'write -q 0 4k'), '');
    });
  }
}

function stateDirectoryOf(tpm: string): string {
  return dirname(realpathSync(join(tpm, 'tpm2-00.permall')));
}

function secondSwtpmArguments(tpm: string): string[] {
  const state = ['--tpmstate', `dir=${stateDirectoryOf(tpm)}`, '--flags', 'not-need-init'];
  return ['chardev', '--tpm2', '--fd', '3', ...state];
}

/** Whether it got the lock. If so, it runs until its time is up. */
function startSecondSwtpm(tpm: string): boolean {
  const options = { stdio: SWTPM_STDIO, timeout: 1_000 };
  return !/lock/i.test(String(spawnSync('swtpm', secondSwtpmArguments(tpm), options).stderr));
}
