/** Maintenance and the view of the whole cluster, on three real agents. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { clientOf, settled, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const SPEC = { kind: 'memory', memoryBytes: 2 ** 22, dirtyBytesPerSec: 0 } as const;
let cluster: DemoCluster;
const at = (host: string) => clientOf(cluster, host);

const ENV = { ...process.env, DWCP_NO_SETUP: '1' };
const argsFor = (host: string, args: readonly string[]) => [
  BIN,
  ...args,
  '--config',
  join(cluster.directory, `${host}.yaml`),
];

function dwcp(host: string, ...args: string[]) {
  return spawnSync(process.execPath, argsFor(host, args), { encoding: 'utf8', env: ENV });
}

function shows(host: string, wanted: string): Promise<unknown> {
  const shown = async () =>
    (await at(host).clusterVms()).map((vm) => `${vm.name} ${vm.state} ${vm.host}`).join(', ');
  return until(async () => (await shown()) === wanted, `${host} shows ${wanted}`);
}

async function powerOff(host: string): Promise<void> {
  const guests = await at(host).guests();
  await cluster.crash(host);
  for (const { pid } of guests) process.kill(pid, 'SIGKILL');
}

before(async () => {
  cluster = await startCluster({ settings: { group: { electionMs: 1_000 } } });
  await settled(cluster);
  for (const host of ['a', 'b', 'c']) {
    await until(async () => Boolean((await at(host).status()).group.cluster?.identity), 'upgraded');
  }
  await at('a').defineVm('auto', SPEC, true);
  await at('a').defineVm('plain', SPEC);
  await at('c').startVm('auto', 'a');
});

after(() => cluster.stop());

test('a host that is neither source nor destination can dry-run, hold, cancel and cut over a migration', async () => {
  await shows('c', 'auto running a, plain stopped null');
  await at('c').checkMove('auto', { to: 'b' });
  await assert.rejects(
    at('c').migrate('auto', { to: 'a' }, () => {}),
    /already on "a"/,
  );
  const first = await at('c').hold('auto', { to: 'b' }, () => {});
  await shows('c', 'auto migrating a, plain stopped null');
  await at('c').limitMigration(first.migrationId, 2 ** 30);
  await at('c').cancel(first.migrationId);
  await shows('a', 'auto running a, plain stopped null');
  const second = await at('c').hold('auto', { to: 'b' }, () => {});
  const receipt = await at('c').cutover(second.migrationId, () => {});
  assert.deepEqual([receipt.from, receipt.to, receipt.verified], ['a', 'b', true]);
  await shows('c', 'auto running b, plain stopped null');
});

test('a drained host accepts no VM until it is restored, and then its VMs migrate back', async () => {
  const drained = dwcp('c', 'host', 'drain', 'b');
  assert.equal(drained.status, 0, drained.stderr);
  assert.deepEqual(await at('b').guests(), []);
  assert.match(dwcp('b', 'vm', 'list').stdout, /no VM is on this host.*vm list --all/);
  await assert.rejects(at('a').startVm('plain', 'b'), /is drained/);
  await assert.rejects(
    at('c').migrate('auto', { to: 'b' }, () => {}),
    /is drained/,
  );
  const restored = dwcp('a', 'host', 'restore', 'b');
  assert.equal(restored.status, 0, restored.stderr);
  await shows('a', 'auto running b, plain stopped null');
});

test("a restore waits for a host that boots, wherever it is asked, and has the drain's options", async () => {
  for (const asked of ['a', 'b']) {
    const drained = dwcp('c', 'host', 'drain', 'b', '--max-downtime', '900');
    assert.equal(drained.status, 0, drained.stderr);
    await powerOff('b');
    const member = async () => (await at('a').groupMembers()).find(({ host }) => host === 'b');
    await until(async () => (await member())?.connected === false, 'a misses b');
    const impatient = dwcp(asked, 'host', 'restore', 'b', '--wait', '1s');
    assert.match(impatient.stderr, /gave up after 1.0 s.*ERR_DWCP_PEER_UNREACHABLE/s);
    assert.equal((await member())?.isDrained, true, 'a host that is off stays drained');
    assert.match(dwcp('a', 'status').stdout, /b is drained; open it again/);
    const args = argsFor(asked, ['host', 'restore', 'b']);
    const restore = spawn(process.execPath, args, { env: ENV, timeout: 120_000 });
    let output = '';
    for (const stream of [restore.stdout, restore.stderr])
      stream.on('data', (text) => (output += text));
    const closed = once(restore, 'close');
    await until(() => /^waiting up to/m.test(output), 'the restore waits');
    await cluster.restart('b');
    assert.equal((await closed)[0], 0, output);
    assert.match(output, /^with --max-downtime 900$/m);
    await shows('a', 'auto running b, plain stopped null');
  }
});

test('after a host reboots, only its autostart VM runs again, with a higher ownership epoch', async () => {
  await at('a').startVm('plain', 'b');
  const epoch =
    (await at('b').guests()).find(({ name }) => name === 'auto')?.epoch ?? assert.fail();
  await powerOff('b');
  await shows('a', 'auto unreachable b, plain unreachable b');
  assert.match(dwcp('a', 'status', '--check').stdout, /^problem: b is unreachable, with 2 VMs/m);
  await cluster.restart('b');
  await shows('a', 'auto running b, plain stopped null');
  assert.ok(((await at('b').guests())[0]?.epoch ?? 0) > epoch);
});

test('status --check fails while a VM that should run is down or the quorum is lost, and passes otherwise', async () => {
  const isNamed = () =>
    /^problem: plain should run: it went down with b/m.test(dwcp('a', 'status', '--check').stdout);
  await until(isNamed, 'status names the VM that stayed off');
  await at('a').stopVm('plain', false);
  await until(async () => (await at('a').status()).health?.problems.length === 0, 'a is healthy');
  assert.equal(dwcp('a', 'status', '--check').status, 0);
  await powerOff('b');
  await powerOff('c');
  await until(async () => (await at('a').status()).health?.hasQuorum === false, 'no quorum');
  const checked = dwcp('a', 'status', '--check');
  assert.equal(checked.status, 1);
  assert.match(checked.stdout, /no quorum.*dwcp group recover/);
});
