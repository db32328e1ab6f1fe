/** The guard feeds the watchdog again only once a VM's writes have ended. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { closeSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { openFileNamesOf } from '../../src/hypervisors/process/find.ts';
import { until } from '../util/until.ts';
import { LoopDevice } from './devices.ts';
import { exitOf, HOUR_MS, ROOT, setUp, WOULD_RESET } from './fixture.ts';
import { run, startQemu, startVm } from './vms.ts';

const FLUSHED = /are flushed/;
const PATTERN = 0xab;
const WRITE = `aio_write -q -P ${PATTERN} 512k 64k`;

/** A QEMU whose disk is a loop device, or a file on one whose mount is detached afterwards. */
async function startOnDevice(t: TestContext, kind: string, options: string, timeoutMs: number) {
  const fixture = await setUp(t, { timeoutMs });
  const { directory, storage, watch, due } = fixture;
  const device = new LoopDevice(t, directory);
  const disk = kind === 'file' ? device.mountWithImage(storage) : device.path;
  const qemu = await startQemu(t, `-drive id=disk,if=virtio,format=raw,${options},file=${disk}`);
  await watch(due(qemu.vm, HOUR_MS));
  if (kind === 'file') execFileSync('umount', ['--lazy', storage]);
  return { ...fixture, ...qemu, device };
}

for (const kind of ['file', 'block device']) {
  for (const aio of ['threads', 'native', 'io_uring']) {
    const options = `cache=none,aio=${aio}`;

    test(
      `a VM that writes to a ${kind} with aio=${aio} is flushed, and lives on`,
      ROOT,
      async (t) => {
        const { guard, device, vm, io, watch, due } = await startOnDevice(t, kind, options, 60_000);
        await io(WRITE);
        await watch(due(vm, 0));
        await guard.logs(/is frozen, and its writes are flushed/);
        await watch(due(vm, HOUR_MS));
        await io('aio_flush');
        assert.ok(device.has(PATTERN));
      },
    );

    test(
      `a write to a ${kind} with aio=${aio} that is stuck in the kernel starves the watchdog`,
      ROOT,
      async (t) => {
        const { guard, device, vm, io, watch, due } = await startOnDevice(t, kind, options, 500);
        const lift = device.throttle(vm);
        await io(WRITE);
        await until(() => device.isWrittenBy(vm), 'QEMU submits the write');
        await watch(due(vm, 0));
        await guard.logs(WOULD_RESET);
        assert.doesNotMatch(guard.log, FLUSHED);
        lift();
        await guard.logs(FLUSHED);
        assert.ok(device.has(PATTERN));
      },
    );
  }
}

test('a cached write is flushed although its file has lost its name', ROOT, async (t) => {
  const { guard, device, vm, io, watch, due } = await startOnDevice(
    t,
    'file',
    'cache=writeback',
    60_000,
  );
  await io(`write -q -P ${PATTERN} 512k 64k`);
  assert.ok(!device.has(PATTERN));
  await watch(due(vm, 0));
  await guard.logs(FLUSHED);
  assert.ok(device.has(PATTERN));
});

test(
  'of a VM that has exited, a renamed file is flushed, and another file of its name proves nothing',
  ROOT,
  async (t) => {
    const { guard, directory, storage, watch, due } = await setUp(t);
    const device = new LoopDevice(t, directory);
    const image = device.mountWithImage(storage);
    const otherUser = openSync(image, 'r');
    t.after(() => closeSync(otherUser));
    const [first, second] = [await startVm(t, `3<>${image}`), await startVm(t, `3>${storage}/b`)];
    await watch(due(first, HOUR_MS), due(second, HOUR_MS));
    for (const { pid } of [first, second]) process.kill(pid, 'SIGKILL');
    await Promise.all([first, second].map(exitOf));
    writeFileSync(image, Buffer.alloc(8192, PATTERN), { flag: 'r+' });
    renameSync(image, `${image}.old`);
    await watch(due(first, 0), due(second, HOUR_MS));
    await guard.logs(FLUSHED);
    assert.ok(device.has(PATTERN));

    execFileSync('umount', ['--lazy', storage]);
    writeFileSync(join(storage, 'b'), '');
    await watch(due(second, 0));
    await guard.logs(WOULD_RESET);
  },
);

test('the watchdog starves until the writes are flushed, even if the VM had exited, or is dropped', async (t) => {
  const { guard, storage, hang, watch, due } = await setUp(t);
  const vm = await startVm(t, `3>${storage}/disk`);
  await watch(due(vm, HOUR_MS));
  process.kill(vm.pid, 'SIGKILL');
  await exitOf(vm);
  const heal = hang();
  await watch(due(vm, 0));
  await watch(due(vm, 0, true));
  await watch();
  await guard.logs(WOULD_RESET);
  assert.doesNotMatch(guard.log, /are flushed|disarmed/);
  heal();
  await guard.logs(/are flushed.*\ndisarmed/s);
});

test("a renewal gives a dead VM's writes until its new deadline, and the guard says when they have ended", async (t) => {
  const { guard, storage, hang, watch, due } = await setUp(t);
  const vm = await startVm(t, `3>${storage}/disk`);
  await watch(due(vm, HOUR_MS));
  process.kill(vm.pid, 'SIGKILL');
  await exitOf(vm);
  const heal = hang();
  await watch(due(vm, 0));
  const startMs = performance.now();
  assert.deepEqual((await watch(due(vm, 1_500))).endingVms, [vm]);
  await guard.logs(/killing.*cannot hold back/s);
  await guard.logs(WOULD_RESET);
  assert.ok(performance.now() - startMs > 2_000);
  heal();
  await until(async () => (await watch(due(vm, HOUR_MS))).endingVms.length === 0);
  assert.match(guard.log, FLUSHED);
});

test(
  'a file opened after the last request is flushed too, before a restarted guard opens the watchdog',
  ROOT,
  async (t) => {
    const { guard, directory, watch, due } = await setUp(t);
    const device = new LoopDevice(t, directory);
    const write = `exec dd if=/dev/zero of=${device.path} bs=64k count=1 oflag=direct`;
    const script = `trap '${write}' USR1; exec 9</dev/zero; while :; do read -t 0.01; done`;
    const vm = run(t, ['bash', '-c', script]);
    await until(() => openFileNamesOf(vm.pid).includes('/dev/zero'));
    const lift = device.throttle(vm);
    await watch(due(vm, 1_000));
    await guard.stop('SIGKILL');
    process.kill(vm.pid, 'SIGUSR1');
    await until(() => device.isWrittenBy(vm));
    await guard.start();
    await guard.logs(/killing/);
    await guard.stop('SIGKILL');

    // Opening the watchdog would feed it.
    await guard.start();
    await assert.rejects(watch(due(vm, 0)), /still stopping a VM/);
    assert.doesNotMatch(guard.log, /armed/);
    lift();
    await guard.logs(/are flushed.*\narmed.*\ndisarmed/s);
  },
);

test('hung storage to which the VM does not write holds nothing up', async (t) => {
  const { guard, directory, storage, hang, watch, due } = await setUp(t, { timeoutMs: 60_000 });
  hang();
  const script = `exec 4>${directory}/disk 9</dev/zero; exec 3<${storage}/template`;
  const vm = run(t, ['bash', '-c', script]);
  await until(() => openFileNamesOf(vm.pid).includes('/dev/zero'));
  await watch(due(vm, 0));
  await guard.logs(FLUSHED);
});
