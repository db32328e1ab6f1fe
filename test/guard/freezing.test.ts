/** What becomes of a VM that the guard has frozen. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeze, isAlive, thaw } from '../../src/hypervisors/process/control.ts';
import { cgroupMountPoint, cgroupPathOf } from '../../src/hypervisors/process/control-group.ts';
import { isListening } from '../../src/hypervisors/process/find.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';
import { exitOf, HOUR_MS, ROOT, setUp, WOULD_RESET } from './fixture.ts';
import { isFrozen, moveToNewCgroup, run, startQemu, startVm } from './vms.ts';

/** For a test that must be done before the second deadline. */
const PATIENT = { timeoutMs: 60_000 };

/** A VM that keeps adding to a file. */
async function startWriter(t: TestContext, file: string) {
  const vm = run(t, ['bash', '-c', `while :; do echo; read -t 0.01; done >${file}`]);
  const size = (): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  const writes = (): Promise<unknown> => {
    const wanted = size() + 5;
    return until(() => size() >= wanted, `${file} grows`);
  };
  await writes();
  return { vm, size, writes };
}

test(
  'only a later deadline thaws a VM: no signal, no old list, and no death of the guard',
  ROOT,
  async (t) => {
    const { guard, directory, watch, due } = await setUp(t, PATIENT);
    const late = await startWriter(t, join(directory, 'late'));
    const neighbour = await startWriter(t, join(directory, 'neighbour'));
    moveToNewCgroup(t, [late.vm, neighbour.vm]);
    const cgroup = cgroupPathOf(late.vm.pid);
    const expired = due(late.vm, -1_000);
    await watch(expired);
    await guard.logs(/is frozen, and its writes are flushed/);
    const size = late.size();
    thaw(late.vm);
    await watch(expired);
    await watch(due(late.vm, -500));
    await guard.stop('SIGKILL');
    await neighbour.writes();
    await guard.start();
    await guard.logs(/armed/);
    assert.equal(late.size(), size);

    await watch(due(late.vm, HOUR_MS));
    await late.writes();
    assert.equal(cgroupPathOf(late.vm.pid), cgroup);
  },
);

test(
  'a thaw leaves a VM stopped that its agent has stopped, and a late parking counts',
  ROOT,
  async (t) => {
    const { guard, watch, due } = await setUp(t, PATIENT);
    const vm = await startVm(t);
    await toPromise<void>((done) => freeze(vm, done));
    await watch(due(vm, 0));
    await watch(due(vm, HOUR_MS));
    assert.match(guard.log, /freezing/);
    assert.match(readFileSync(`/proc/${vm.pid}/status`, 'utf8'), /^State:\tT/m);

    await watch(due(vm, 0));
    await watch(due(vm, 0, true));
    await until(() => !isFrozen(vm));
    await watch();
    assert.ok(isAlive(vm));
  },
);

test(
  'a domain whose threads libvirt has spread over cgroups is frozen where it is',
  ROOT,
  async (t) => {
    const { guard, watch, due } = await setUp(t, PATIENT);
    const { vm, io } = await startQemu(t, '-drive id=disk,if=virtio,driver=null-co');
    const cgroup = moveToNewCgroup(t, [vm]);
    for (const name of ['emulator', 'vcpu0']) {
      mkdirSync(join(cgroup, name));
      writeFileSync(join(cgroup, name, 'cgroup.type'), 'threaded');
    }
    writeFileSync(join(cgroup, 'vcpu0/cgroup.procs'), `${vm.pid}`);
    writeFileSync(join(cgroup, 'emulator/cgroup.threads'), `${vm.pid}`);
    await watch(due(vm, 0));
    await guard.logs(/is frozen/);
    await until(() => /frozen 1/.test(readFileSync(join(cgroup, 'vcpu0/cgroup.events'), 'utf8')));
    await watch(due(vm, HOUR_MS));
    await io('flush');
  },
);

test(
  'a VM that somebody else thaws is killed, and so is one that cannot be frozen',
  ROOT,
  async (t) => {
    const { guard, watch, due } = await setUp(t, PATIENT);
    const [thawed, unfreezable] = [await startVm(t), await startVm(t)];
    const cgroup = moveToNewCgroup(t, [thawed]);
    await watch(due(thawed, 0));
    await guard.logs(/is frozen/);
    writeFileSync(join(cgroup, 'cgroup.freeze'), '0');
    await exitOf(thawed);

    const hide = `umount --lazy ${cgroupMountPoint()} && exec "$@"`;
    const without = await setUp(t, { prefix: ['unshare', '--mount', 'sh', '-c', hide, 'sh'] });
    await without.watch(due(unfreezable, 0));
    await without.guard.logs(/cannot be frozen.*has exited, and its writes have ended/s);
    await exitOf(unfreezable);
  },
);

test(
  'at the second deadline only a VM with locks is killed, and its swtpm with it',
  ROOT,
  async (t) => {
    const { guard, directory, storage, watch, due } = await setUp(t, { timeoutMs: 2_000 });
    const socket = join(directory, 'tpm');
    const options = `--tpm2 --tpmstate dir=${storage} --ctrl type=unixio,path=${socket}`;
    const swtpm = run(t, ['swtpm', 'socket', ...options.split(' ')]);
    await until(() => isListening(socket));
    const tpm = `-chardev socket,id=c,path=${socket} -tpmdev emulator,id=tpm,chardev=c`;
    const withTpm = await startQemu(t, `${tpm} -device tpm-tis,tpmdev=tpm`);
    await until(() => existsSync(join(storage, 'tpm2-00.permall')));
    const startWithDisk = async (locking: string) => {
      const disk = join(directory, locking);
      writeFileSync(disk, Buffer.alloc(4096));
      const drive = `if=virtio,format=raw,file=${disk},file.locking=${locking}`;
      return (await startQemu(t, `-drive ${drive}`)).vm;
    };
    const [locking, harmless] = [await startWithDisk('on'), await startWithDisk('off')];
    const startMs = performance.now();
    await watch(...[withTpm.vm, locking, harmless].map((vm) => due(vm, 0)));
    assert.ok([withTpm.vm, swtpm, locking, harmless].every(isFrozen));
    await Promise.all([withTpm.vm, swtpm, locking].map(exitOf));
    assert.ok(performance.now() - startMs > 2_900);
    assert.ok(isFrozen(harmless));
    assert.doesNotMatch(guard.log, WOULD_RESET);
  },
);
