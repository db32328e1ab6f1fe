/** `dwcp-throttle` against a real QEMU: it stops only vCPUs, and however it ends, they run again. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { allThreadsStopped, readStartTicks, thaw } from '../../src/hypervisors/process/control.ts';
import { ThreadThrottle } from '../../src/hypervisors/process/thread-throttle.ts';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import { toPromise } from '../../src/util/promised.ts';
import { qemu } from '../integration/qemu/counter.ts';
import { until } from '../util/until.ts';

const MODULE = new URL('../../src/hypervisors/process/thread-throttle.js', import.meta.url).href;
const directory = mkdtempSync(join(tmpdir(), 'dwcp-throttle-'));
let vm: Awaited<ReturnType<typeof launchQemu>>;
let qmp: Awaited<ReturnType<typeof openQmp>>;
let threads: readonly number[];

before(async () => {
  // This many vCPUs get several tracing threads.
  const args = ['-accel', 'tcg', '-smp', '20', '-m', '16M', '-nodefaults', '-display', 'none'];
  vm = await launchQemu(qemu, args, join(directory, 'vm'));
  qmp = await openQmp({ path: vm.qmpPath, onEvent: () => {}, onClose: () => {} });
  const cpus = await qmp.ask<{ 'thread-id': number }[]>('query-cpus-fast');
  threads = [...new Set(cpus.map((cpu) => cpu['thread-id']))];
});
after(() => {
  qmp.close();
  process.kill(vm.process.pid, 'SIGKILL');
  rmSync(directory, { recursive: true, force: true });
});

function statusOf(thread: number, field: string): string {
  const status = readFileSync(`/proc/${vm.process.pid}/task/${thread}/status`, 'utf8');
  return new RegExp(`^${field}:\\s+(\\S+)`, 'm').exec(status)?.[1] ?? '';
}

/** Waits until all vCPUs are seen stopped, and returns the PID of the program that stops them. */
async function throttler(): Promise<number> {
  let pid = 0;
  await until(() => {
    // The program's main thread traces the first vCPU.
    pid = Number(statusOf(threads[0] ?? 0, 'TracerPid'));
    return pid !== 0 && threads.every((thread) => statusOf(thread, 'State') === 't');
  }, 'the vCPUs are stopped');
  return pid;
}

async function hasEnded(pid: number): Promise<void> {
  await until(() => readStartTicks(pid) === null, 'the throttle has ended');
  for (const thread of threads) assert.equal(statusOf(thread, 'TracerPid'), '0');
}

function set(throttle: ThreadThrottle, some = threads): Promise<void> {
  return toPromise((done) => throttle.set({ threads: some, percent: 99 }, done));
}

test('QEMU answers QMP while its vCPUs are throttled, and lifting the throttle does not thaw a frozen VM', async () => {
  const throttle = new ThreadThrottle(vm.process.pid, 600_000);
  await set(throttle);
  const pid = await throttler();
  for (const command of ['stop', 'cont']) await qmp.ask(command);
  process.kill(vm.process.pid, 'SIGSTOP');
  await until(() => statusOf(vm.process.pid, 'State') === 'T', 'QEMU is frozen');
  throttle.lift();
  await hasEnded(pid);
  await until(() => allThreadsStopped(vm.process), 'every thread stays frozen');
  thaw(vm.process);
  await qmp.ask('query-status');
});

test('the vCPU throttle ends when the agent is killed', async () => {
  const program = `const { ThreadThrottle } = await import(${JSON.stringify(MODULE)});
    new ThreadThrottle(${vm.process.pid}, 600000).set({ threads: [${threads}], percent: 99 }, () => {});`;
  const agent = spawn(process.execPath, ['--input-type=module', '-e', program]);
  const pid = await throttler().finally(() => agent.kill('SIGKILL'));
  await hasEnded(pid);
});

test('a throttle that is not renewed expires, and a renewal brings it back', async (t) => {
  const throttle = new ThreadThrottle(vm.process.pid, 100);
  t.after(() => throttle.lift());
  await set(throttle);
  // At 99 % a throttled thread is traced nearly always.
  let untraced = 0;
  await until(() => {
    untraced = threads.every((thread) => statusOf(thread, 'TracerPid') === '0') ? untraced + 1 : 0;
    return untraced === 25;
  }, 'the lease expires');
  const renewing = setInterval(() => throttle.set({ threads, percent: 99 }, () => {}), 20);
  const pid = await throttler().finally(() => clearInterval(renewing));
  throttle.lift();
  await hasEnded(pid);
});

test('throttling a thread that belongs to another process is refused', async () => {
  const other = spawn('sleep', ['600']);
  const refused = set(new ThreadThrottle(vm.process.pid), [other.pid ?? 0]);
  await assert.rejects(
    refused.finally(() => other.kill()),
    /cannot throttle.*No such file/,
  );
});
