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

/** A VM on a host of its own, which has filled its connection to a server that does not read. */
async function startStalled(t: TestContext, address: string = SWITCH.address) {
  const hosts = await startHosts({ nodes: ['a'] });
  const host = hosts.host('a');
  const prefix = address === SWITCH.address ? host.prefix : [];
  const fixture = await setUp(t, { prefix, timeoutMs: 2_000 });
  const server = createServer({ pauseOnConnect: true }).listen(0, address);
  await once(server, 'listening');
  const target = `/dev/tcp/${address}/${(server.address() as AddressInfo).port}`;
  const vm = run(t, [...prefix, 'bash', '-c', `exec cat /dev/zero >${target}`]);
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
  await until(() => unsentBytes() > 0);
  await fixture.watch(fixture.due(vm, 100));
  return { ...fixture, host, vm, socket, target, unsentBytes, policies };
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
