/** The real guard and its client, with a stand-in for the watchdog and shells for VMs. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeze, identifyProcess, isAlive, thaw } from '../../src/hypervisors/process/control.ts';
import { isListening, openFileNamesOf } from '../../src/hypervisors/process/find.ts';
import type { GuardedVm, Watchdog } from '../../src/ports/guard.ts';
import type { GuestReference } from '../../src/ports/hypervisor/guest.ts';
import { socketGuard } from '../../src/system/guard.ts';
import { toPromise } from '../../src/util/promised.ts';
import { testQemu } from '../disks/images.ts';
import { GUARD_PROGRAM, startGuard } from '../util/guard.ts';
import { hangMount } from '../util/hung-mount.ts';
import { anyError, until } from '../util/until.ts';

const HOUR_MS = 3_600_000;
const WOULD_RESET = /would reset the host/;

function agentAt(socket: string, name = '/var/lib/dwcp/a') {
  const guard = socketGuard(socket, name);
  return {
    list: () => toPromise<readonly GuardedVm[]>((done) => guard.list(done)),
    watch: (...vms: GuardedVm[]) => toPromise<Watchdog>((done) => guard.watch(vms, done)),
    due: (reference: GuestReference, inMs: number, isParked = false): GuardedVm => ({
      reference,
      deadlineUs: guard.nowUs() + inMs * 1000,
      isParked,
    }),
  };
}

async function setUp(t: TestContext) {
  const guard = await startGuard(t, { timeoutMs: 200 });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-guarded-'));
  const storage = join(directory, 'storage');
  mkdirSync(storage);
  let heal = (): void => {};
  t.after(() => {
    heal();
    rmSync(directory, { recursive: true });
  });
  /** From now on, every path into the storage hangs. */
  const hang = (): (() => void) => {
    heal = hangMount(storage);
    return heal;
  };
  return { guard, directory, storage, hang, ...agentAt(guard.socket) };
}

function run(t: TestContext, command: readonly string[], env = {}): GuestReference {
  const [program = '', ...args] = command;
  const child = spawn(program, args, { stdio: 'ignore', env: { ...process.env, ...env } });
  t.after(() => child.kill('SIGKILL'));
  const identity = identifyProcess(child.pid ?? 0) ?? assert.fail(`${program} did not start`);
  return { kind: 'qemu', name: 'my web', socketPath: '/run/a b/qmp', ...identity };
}

/** A process that has opened what the shell's `redirections` say. */
async function startVm(t: TestContext, redirections = ''): Promise<GuestReference> {
  const vm = run(t, ['bash', '-c', `exec sleep 600 ${redirections} 9</dev/zero`]);
  await until(() => openFileNamesOf(vm.pid).includes('/dev/zero'));
  return vm;
}

const exitOf = (vm: GuestReference) => until(() => !isAlive(vm), `process ${vm.pid} exits`);

test('the guard kills only the listed VM that is due, and is armed only while it has a VM', async (t) => {
  const { guard, watch, due } = await setUp(t);
  const [late, renewed, dropped, other] = [
    await startVm(t),
    await startVm(t),
    await startVm(t),
    await startVm(t),
  ];
  assert.deepEqual(await watch(), { kind: 'stand-in', graceMs: 400 });
  assert.doesNotMatch(guard.log, /armed/);
  await watch(due(dropped, 2_000), due(renewed, 2_000));
  const earlierWithItsPid = { ...other, startTicks: other.startTicks - 1 };
  await watch(due(late, 2_000), due(renewed, HOUR_MS), due(earlierWithItsPid, 0));
  await guard.logs(/killing VM "my web".*\n.*flushed/s);
  assert.deepEqual([late, renewed, dropped, other].map(isAlive), [false, true, true, true]);
  assert.doesNotMatch(guard.log, /disarmed/);
  await watch();
  await guard.logs(/disarmed/);
  assert.equal(existsSync(`${guard.socket}.list`), false);
});

test('a parked VM outlives its deadline, and is killed if it thaws', async (t) => {
  const { watch, due } = await setUp(t);
  const [parked, witness] = [await startVm(t), await startVm(t)];
  await toPromise<void>((done) => freeze(parked, done));
  await watch(due(parked, 0, true), due(witness, 200));
  await exitOf(witness);
  assert.ok(isAlive(parked));
  thaw(parked);
  await exitOf(parked);
});

test('the watchdog starves until the writes are flushed, even if the VM had exited, or is dropped', async (t) => {
  const { guard, storage, hang, watch, due } = await setUp(t);
  const vm = await startVm(t, `3>${storage}/disk`);
  await watch(due(vm, HOUR_MS));
  process.kill(vm.pid, 'SIGKILL');
  await exitOf(vm);
  const heal = hang();
  await watch(due(vm, 0));
  await watch(due(vm, HOUR_MS, true));
  await watch();
  await guard.logs(WOULD_RESET);
  assert.doesNotMatch(guard.log, /flushed|disarmed/);
  heal();
  await guard.logs(/flushed\ndisarmed/);
});

test('hung storage to which the VM does not write holds nothing up', async (t) => {
  const { guard, directory, storage, hang, watch, due } = await setUp(t);
  writeFileSync(`${storage}/template`, '');
  const vm = await startVm(t, `3<${storage}/template 4>${directory}/disk`);
  const other = await startVm(t, `3>${storage}/disk`);
  hang();
  await watch(due(vm, 0), due(other, HOUR_MS));
  await guard.logs(/flushed/);
});

test('a file opened after the last request is flushed too, before a restarted guard opens the watchdog', async (t) => {
  const { guard, storage, hang, watch, due } = await setUp(t);
  const script = `trap 'exec sleep 600 3>${storage}/snapshot' USR1; exec 9</dev/zero`;
  const vm = run(t, ['bash', '-c', `${script}; while :; do sleep 0.01; done`]);
  await until(() => openFileNamesOf(vm.pid).includes('/dev/zero'));
  await watch(due(vm, 1_000));
  await guard.stop('SIGKILL');
  process.kill(vm.pid, 'SIGUSR1');
  await until(() => openFileNamesOf(vm.pid).includes(`${storage}/snapshot`));
  const heal = hang();
  await guard.start();
  await guard.logs(/killing/);
  await guard.stop('SIGKILL');

  // Opening the watchdog would feed it.
  await guard.start();
  await assert.rejects(watch(due(vm, HOUR_MS)), /still stopping a VM/);
  assert.doesNotMatch(guard.log, /armed/);
  heal();
  await guard.logs(/flushed\narmed.*\ndisarmed/);
});

test("a QEMU's swtpm is killed with it, and its state is flushed", async (t) => {
  const { guard, directory, storage, hang, watch, due } = await setUp(t);
  const startWithTpm = async (name: string, state: string) => {
    const socket = join(directory, name);
    const options = [
      '--tpm2',
      '--tpmstate',
      `dir=${state}`,
      '--ctrl',
      `type=unixio,path=${socket}`,
    ];
    const swtpm = run(t, ['swtpm', 'socket', ...options]);
    await until(() => isListening(socket));
    const { binary, args = [], env } = testQemu();
    const machine = '-nodefaults -display none -S -m 16 -device tpm-tis,tpmdev=tpm';
    const tpm = `-chardev socket,id=c,path=${socket} -tpmdev emulator,id=tpm,chardev=c`;
    const qemu = run(t, [binary, ...args, ...`${machine} ${tpm}`.split(' ')], env);
    await until(() => existsSync(join(state, 'tpm2-00.permall')));
    return { qemu, swtpm };
  };
  const late = await startWithTpm('late', storage);
  const other = await startWithTpm('other', directory);
  const heal = hang();
  await watch(due(late.qemu, 0), due(other.qemu, HOUR_MS));
  await Promise.all([exitOf(late.qemu), exitOf(late.swtpm), guard.logs(WOULD_RESET)]);
  assert.doesNotMatch(guard.log, /flushed/);
  heal();
  await guard.logs(/flushed/);
  assert.ok(isAlive(other.qemu) && isAlive(other.swtpm));
});

test('what a killed VM has left in a TCP socket is never delivered', async (t) => {
  const { guard, watch, due } = await setUp(t);
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const accepted = once(server, 'connection');
  const { port } = server.address() as AddressInfo;
  const vm = run(t, ['bash', '-c', `exec cat /dev/zero >/dev/tcp/127.0.0.1/${port}`]);
  const [socket] = (await accepted) as [Socket];
  await watch(due(vm, 200));
  await guard.logs(/flushed/);
  t.after(() => socket.destroy());
  // After an ordinary close, the VM's end would stay until the server had read everything.
  const clientPort = socket.remotePort?.toString(16).toUpperCase().padStart(4, '0');
  const vmsEnd = new RegExp(`^ *\\d+: 0100007F:${clientPort} `, 'm');
  assert.doesNotMatch(readFileSync('/proc/net/tcp', 'utf8'), vmsEnd);
});

test("a restarted guard has each agent's list, and enforces it", async (t) => {
  const { guard, watch, list, due } = await setUp(t);
  const neighbour = agentAt(guard.socket, '/var/lib/dwcp/b');
  const [ours, theirs] = [due(await startVm(t), HOUR_MS), due(await startVm(t), HOUR_MS)];
  await watch(ours);
  await neighbour.watch(theirs);
  await guard.stop('SIGKILL');
  await assert.rejects(list(), { errno: 'ECONNREFUSED' });
  await guard.start();
  await guard.logs(/armed/);
  assert.deepEqual([await list(), await neighbour.list()], [[ours], [theirs]]);
  await watch();
  await neighbour.watch(due(theirs.reference, 0));
  await exitOf(theirs.reference);
  assert.ok(isAlive(ours.reference));
});

test('a guard that is told to stop hands over if its agent lives, and otherwise waits for the deadline', async (t) => {
  const { guard, watch, list, due } = await setUp(t);
  const vm = await startVm(t);
  await watch(due(vm, HOUR_MS));
  const stopped = guard.stop('SIGTERM');
  await until(() => watch(due(vm, HOUR_MS)).then(() => false, anyError));
  await stopped;
  assert.doesNotMatch(guard.log, /disarmed/);
  await guard.start();
  assert.equal((await list()).length, 1);
  await watch(due(vm, 1_000));
  await guard.stop('SIGTERM');
  assert.match(guard.log, /killing.*flushed\ndisarmed/s);
});

test('requests take effect in the order of their calls, and bad ones change nothing', async (t) => {
  const { guard, watch, list, due } = await setUp(t);
  const vm = await startVm(t);
  const lists = Array.from({ length: 20 }, (_, at) => due(vm, HOUR_MS + at * 1000));
  await Promise.all(lists.map((each) => watch(each)));
  const head = 'watch /var/lib/dwcp/a\0';
  for (const request of [head, `${head}vm -1 0 0 0 x\0end\0`, `${head}file /\0end\0`]) {
    const answer = await connect(guard.socket).end(request).toArray();
    assert.match(answer.join(''), /^error the request is malformed/);
  }
  const silent = connect(guard.socket).resume();
  await once(silent, 'close');
  assert.deepEqual(await list(), lists.slice(-1));
});

test('without a guard the list is empty, and watch says what to do', async () => {
  const { watch, list } = agentAt(join(tmpdir(), `dwcp-no-guard-${process.pid}`));
  assert.deepEqual(await list(), []);
  await assert.rejects(watch(), { code: 'ERR_DWCP_UNSUPPORTED', hint: /systemctl start/ });
});

test('in a container the guard refuses to use a real watchdog', async (t) => {
  const socket = join((await setUp(t)).directory, 'socket');
  // Should the refusal ever break, the guard finds no device here, and may load no module.
  const hide = 'mount -t tmpfs none /sys && mount -t tmpfs none /dev && exec "$@"';
  const contained = ['unshare', '--map-root-user', '--mount', 'sh', '-c', hide, 'sh'];
  const { pid } = run(t, [...contained, GUARD_PROGRAM, socket]);
  await until(() => existsSync(socket));
  const client = `process.stdin.pipe(net.connect('${socket}')).pipe(process.stdout)`;
  const inside = ['--user', '--preserve-credentials', `--target=${pid}`, process.execPath];
  const input = `watch a\0vm ${pid} 0 0 0 web\0end\0`;
  const answer = execFileSync('nsenter', [...inside, '--eval', client], { input });
  assert.match(String(answer), /^error it runs in a container/);
});
