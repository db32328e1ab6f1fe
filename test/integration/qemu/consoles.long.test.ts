/** VNC consoles on separate hosts. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, test } from 'node:test';
import { clientOf, ready, settled } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { qemu } from './hosts.ts';
import { IDLE_GUEST } from './idle-guest.ts';

const cluster = await startSeparateCluster({
  nodes: ['a', 'b'],
  settings: { qemu, group: { electionMs: 600 } },
});
after(() => cluster.stop());
const agent = (host: string) => clientOf(cluster, host);
const [a, b] = [cluster.host('a').address, cluster.host('b').address];

async function listens(host: string, vm: string, ...urls: readonly string[]): Promise<void> {
  const listed = async () => (await agent(host).guests()).find(({ name }) => name === vm)?.consoles;
  await until(async () => (await listed()) !== undefined, `${vm} is listed`);
  assert.deepEqual((await listed())?.toSorted(), urls);
}

/** The kinds of login that a VNC server offers: 1 is none, and 2 a password. */
async function logins(host: string, port: number): Promise<readonly number[]> {
  const socket = connect(port, host);
  await once(socket, 'data');
  socket.write('RFB 003.008\n');
  const [offer] = await once(socket, 'data');
  socket.destroy();
  return [...offer].slice(1);
}

test("a defined VM's VNC console listens on the address of the host where it starts, on a free display", async () => {
  const args = [...IDLE_GUEST, '-vnc', `${a}:1,websocket=5800`];
  for (const vm of ['first', 'second']) {
    await agent('a').defineVm(vm, { kind: 'qemu', args, sharedDisks: [], localDisks: [] });
    await ready(cluster);
    await agent('a').startVm(vm, 'b');
  }
  await listens('b', 'first', `vnc://${b}:5901`, `ws://${b}:5800`);
  await listens('b', 'second', `vnc://${b}:5902`, `ws://${b}:5801`);
});

test('a migrated VNC console with a password moves to a free display and is locked, with a warning for each', async () => {
  const args = [...IDLE_GUEST, '-display', `vnc=${a}:1,password,to=9`];
  const { qmpPath } = await cluster.host('a').startQemu(qemu, args);
  await agent('a').startGuest('qemu', 'locked', { qmpPath });
  const check = await agent('a').checkMove('locked', { to: 'b' });
  const receipt = await agent('a').migrate('locked', { to: 'b' }, () => {});
  for (const { warnings } of [check, receipt]) {
    assert.match(String(warnings), /VNC password .* locked/);
    assert.match(String(warnings), new RegExp(`${b}:5903 \\(display :3\\).* 5901 is taken`));
  }
  await settled(cluster);
  await listens('b', 'locked', `vnc://${b}:5903`);
  assert.deepEqual(await logins(b, 5903), [2]);

  const { notes } = await agent('b').migrate('locked', { to: 'a' }, () => {});
  assert.match(String(notes), new RegExp(`${a}:5903`));
  await settled(cluster);
  assert.deepEqual(await logins(a, 5903), [2]);
});

test('a console whose subnet the destination lacks listens on loopback after the migration, with a warning', async () => {
  cluster.host('a').ip('address add 10.88.0.1/24 dev br0');
  await agent('a').startGuest('qemu', 'private', { args: [...IDLE_GUEST, '-vnc', '10.88.0.1:7'] });
  const { warnings } = await agent('a').migrate('private', { to: 'b' }, () => {});
  assert.match(String(warnings), /no address in the network of 10\.88\.0\.1/);
  await settled(cluster);
  await listens('b', 'private', 'vnc://127.0.0.1:5907');
});
