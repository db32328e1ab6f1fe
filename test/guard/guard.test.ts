/** The real guard and its client, with a stand-in for the watchdog and shells for VMs. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { freeze, isAlive, thaw } from '../../src/hypervisors/process/control.ts';
import { toPromise } from '../../src/util/promised.ts';
import { GUARD_PROGRAM } from '../util/guard.ts';
import { anyError, until } from '../util/until.ts';
import { agentAt, exitOf, HOUR_MS, ROOT, setUp, WOULD_RESET } from './fixture.ts';
import { isFrozen, run, startVm } from './vms.ts';

test(
  'the guard freezes only the listed VM that is due, and is armed only while it has a VM',
  ROOT,
  async (t) => {
    const { guard, watch, due } = await setUp(t);
    const [late, renewed, dropped, other] = [
      await startVm(t),
      await startVm(t),
      await startVm(t),
      await startVm(t),
    ];
    assert.deepEqual(await watch(), { kind: 'stand-in', graceMs: 2_000, endingVms: [] });
    assert.doesNotMatch(guard.log, /armed/);
    await watch(due(dropped, 1_000), due(renewed, 1_000));
    const earlierWithItsPid = { ...other, startTicks: other.startTicks - 1 };
    await watch(due(late, 1_000), due(renewed, HOUR_MS), due(earlierWithItsPid, 0));
    await guard.logs(/freezing VM "my web".*\n.*flushed/s);
    assert.deepEqual([late, renewed, dropped, other].map(isFrozen), [true, false, false, false]);
    assert.doesNotMatch(guard.log, /disarmed/);
    await watch();
    await guard.logs(/disarmed/);
    assert.deepEqual([late, renewed, dropped, other].map(isAlive), [false, true, true, true]);
    await until(() => !existsSync(`${guard.socket}.list`));
  },
);

test('a parked VM outlives its deadline, and is killed if it thaws', async (t) => {
  const { guard, watch, due } = await setUp(t);
  const [parked, witness] = [await startVm(t), await startVm(t)];
  await toPromise<void>((done) => freeze(parked, done));
  await watch(due(parked, 0, true), due(witness, 200));
  await guard.logs(/flushed/);
  assert.ok(isAlive(parked) && !isFrozen(parked));
  thaw(parked);
  await exitOf(parked);
});

test('the guard carries on with the list that release 0.4.0 has saved', async (t) => {
  const { guard, storage, hang, list, due } = await setUp(t);
  const [vm, exited] = [due(await startVm(t), HOUR_MS), due(await startVm(t), 0)];
  await guard.stop('SIGKILL');
  process.kill(exited.reference.pid, 'SIGKILL');
  await exitOf(exited.reference);
  const records = [vm, exited].flatMap(({ reference, deadlineUs }) => {
    const { pid, startTicks, name, kind, socketPath } = reference;
    const head = `vm ${pid} ${startTicks} ${deadlineUs} 0 ${name}\n${kind}\n${socketPath}`;
    const files = [`file ${storage}/disk`, `file ${storage}/tpm/`];
    return [head, 'agent /var/lib/dwcp/a', `process ${pid} ${startTicks} 0 0`, ...files];
  });
  writeFileSync(`${guard.socket}.list`, ['saved stand-in', ...records, 'end', ''].join('\0'));
  const heal = hang();
  await guard.start();
  assert.deepEqual(await list(), [vm, exited]);
  await guard.logs(/neither flushed nor held back/);
  assert.doesNotMatch(guard.log, /armed/);
  heal();
  await guard.logs(/are flushed.*\narmed/s);
  assert.doesNotMatch(guard.log, WOULD_RESET);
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
  await neighbour.watch();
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
  assert.match(guard.log, /freezing.*flushed.*\ndisarmed/s);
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
