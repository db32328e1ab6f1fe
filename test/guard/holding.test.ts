/** The guard holds back what a VM has left in its own connections. `test/lab/nfs/` does so for NFS. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { isAlive } from '../../src/hypervisors/process/control.ts';
import { SWITCH } from '../util/hosts/switch.ts';
import { startHosts } from '../util/separate-hosts.ts';
import { until } from '../util/until.ts';
import { exitOf, HOUR_MS, ROOT, setUp, WOULD_RESET } from './fixture.ts';
import { run } from './vms.ts';

/** A VM on a host of its own, whose `command` writes to a server that does not read. */
async function startConnected(t: TestContext, command: string, address: string = SWITCH.address) {
  const hosts = await startHosts({ nodes: ['a'] });
  const host = hosts.host('a');
  const prefix = address === SWITCH.address ? host.prefix : [];
  const fixture = await setUp(t, { prefix, timeoutMs: 2_000 });
  const server = createServer({ pauseOnConnect: true }).listen(0, address);
  await once(server, 'listening');
  const target = `/dev/tcp/${address}/${(server.address() as AddressInfo).port}`;
  const vm = run(t, [...prefix, 'bash', '-c', `exec ${command} >${target}`]);
  const [socket] = (await once(server, 'connection')) as [Socket];
  socket.on('error', () => {});
  t.after(async () => {
    socket.destroy();
    server.close();
    await hosts.stop();
  });
  const port = socket.remotePort?.toString(16).toUpperCase().padStart(4, '0');
  const vmsEnd = new RegExp(`^ *\\d+: \\w+:${port} \\S+ \\w+ (\\w+):`, 'm');
  const table = `/proc/${prefix.length > 0 ? host.pid : process.pid}/net/tcp`;
  /** NaN once the VM's end of the connection is gone. */
  const unsentBytes = () =>
    Number.parseInt(vmsEnd.exec(readFileSync(table, 'utf8'))?.[1] ?? '', 16);
  const policies = () => host.run('ip', 'xfrm', 'policy');
  return { ...fixture, host, vm, socket, target, unsentBytes, policies };
}

/** The VM has filled its connection, and its deadline is near. */
async function startStalled(t: TestContext, address?: string) {
  const connected = await startConnected(t, 'cat /dev/zero', address);
  await until(() => connected.unsentBytes() > 0);
  await connected.watch(connected.due(connected.vm, 100));
  return connected;
}

test(
  'a block covers one connection, outlives the guard and its own removal, and ends with a renewal',
  ROOT,
  async (t) => {
    const { guard, host, vm, socket, target, unsentBytes, policies, watch, due } =
      await startStalled(t);
    await guard.logs(/holding back the writes of VM "my web"/);
    await host.run('ip', 'xfrm', 'policy', 'flush');
    await until(async () => /action block/.test(await policies()));
    assert.doesNotMatch(guard.log, WOULD_RESET);
    await guard.stop('SIGKILL');
    const held = unsentBytes();
    socket.resume();
    await until(() => socket.bytesRead > 0);
    await host.run('bash', '-c', `: >${target}`);
    await guard.start();
    await guard.logs(/armed/);

    // As at a shutdown, which must not wait for the held writes.
    await guard.stop('SIGTERM');
    assert.match(guard.log, /watchdog resets this host unless/);
    assert.doesNotMatch(guard.log, /disarmed/);
    await guard.start();
    assert.ok(isAlive(vm));
    assert.equal(unsentBytes(), held);

    const { bytesRead } = socket;
    await watch(due(vm, HOUR_MS));
    assert.equal(await policies(), '');
    await until(() => socket.bytesRead > bytesRead + held, 'the held writes arrive');
  },
);

test('what a lost VM has left in a connection is discarded, without a reset', ROOT, async (t) => {
  const { guard, vm, unsentBytes, policies, watch } = await startStalled(t);
  await guard.logs(/holding back/);
  await watch();
  await exitOf(vm);
  await guard.logs(/disarmed/);
  assert.equal(unsentBytes(), Number.NaN);
  assert.equal(await policies(), '');
  assert.doesNotMatch(guard.log, WOULD_RESET);
});

test('a VM whose connection the kernel cannot block is killed, and its data is discarded', async (t) => {
  const { guard, vm, unsentBytes } = await startStalled(t, '127.0.0.1');
  await exitOf(vm);
  await guard.logs(/disarmed/);
  assert.equal(unsentBytes(), Number.NaN);
  assert.doesNotMatch(guard.log, /holding back/);
});

test(
  'a VM with nothing to send is held while its server is silent, and flushed if it answers',
  ROOT,
  async (t) => {
    const { guard, host, vm, watch, due } = await startConnected(t, 'sleep infinity');
    // By then the last acknowledgement is too old to count.
    await watch(due(vm, 2_500));
    await guard.logs(/is frozen, and its writes are flushed/);
    await watch(due(vm, 2_500));
    host.ip('link set eth0 down');
    await guard.logs(/blocking|cannot hold/);
    assert.match(guard.log, /holding back the writes/);
    assert.ok(isAlive(vm));
  },
);

test('VMs with different deadlines are held back before the watchdog fires', ROOT, async (t) => {
  const { guard, host, vm, target, watch, due } = await startConnected(t, 'cat /dev/zero');
  const later = run(t, [...host.prefix, 'bash', '-c', `exec cat /dev/zero >${target}`]);
  await watch(due(vm, 500), due(later, 1_500));
  await guard.logs(/holding back.*holding back/s);
  assert.doesNotMatch(guard.log, WOULD_RESET);
});
