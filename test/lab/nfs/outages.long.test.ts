/**
 * Protected VMs in outages that cut the links and the NFS server off together, with the default
 * times of both. The hosts share a kernel, so each guard's watchdog is a stand-in that logs a reset.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { clientOf, settled } from '../../util/cluster.ts';
import { TestGuard } from '../../util/guard.ts';
import { showOnTimeout, until } from '../../util/until.ts';
import { EXPORTED, setCable } from './clients.ts';
import { HOSTS, NfsSite, PATIENT } from './site.ts';

const NFS_LEASE_SEC = 90;
const WOULD_RESET = /would reset the host/;
/** Each VM has the name of the host on which it starts. */
const DRIVE_OPTIONS = {
  a: 'cache=none,aio=native',
  b: 'cache=writeback',
  c: 'cache=none,aio=io_uring',
};
const guards = new Map<string, TestGuard>();
let site: NfsSite;

const guardSocketOf = (host: string): string => join(tmpdir(), `guard-${host}/socket`);
const logOf = (host: string): string => guards.get(host)?.log ?? '';

before(async () => {
  const settingsOf = (_: string, host: string) => ({ guardSocket: guardSocketOf(host) });
  site = await NfsSite.start(NFS_LEASE_SEC, { settingsOf });
  showOnTimeout(() => HOSTS.map(logOf));
  for (const [host, options] of Object.entries(DRIVE_OPTIONS)) {
    const guard = new TestGuard(guardSocketOf(host), { prefix: site.cluster.host(host).prefix });
    guards.set(host, guard);
    await guard.start();
    await site.startVm(host, host, options);
  }
  for (const host of HOSTS) await clientOf(site.cluster, host).setProtection(host, true);
  const areCovered = async () =>
    (await clientOf(site.cluster, 'a').clusterVms()).every((vm) => vm.survival?.by === 'lease');
  await until(areCovered, 'the leases cover all VMs', PATIENT);
});

after(async () => {
  for (const guard of guards.values()) await guard.stop('SIGKILL');
  await site.stop();
});

async function cutOff(t: TestContext, hosts: readonly string[], forSec: number): Promise<void> {
  for (const host of hosts) setCable(site.cluster.host(host), 'down');
  await delay(forSec * 1000);
  for (const host of hosts) t.diagnostic(`the guard of ${host}:\n${logOf(host)}`);
  for (const host of hosts) setCable(site.cluster.host(host), 'up');
}

test('after all links and the storage were away for 60 s, every VM continues, and no host has reset', async (t) => {
  await cutOff(t, HOSTS, 60);
  const startMs = performance.now();
  await Promise.all(HOSTS.map((host) => site.checksItsDisk(host, host)));
  t.diagnostic(
    `all VMs had checked their disks ${Math.round((performance.now() - startMs) / 1000)} s later`,
  );
  await settled(site.cluster);
  for (const host of HOSTS) {
    assert.match(logOf(host), /holding back.*port 2049.*thawing/s);
    assert.doesNotMatch(logOf(host), /killing|would reset/);
    assert.deepEqual(site.serial(host, host).match(/boot \w+/g), ['boot 00000000']);
    assert.equal(await site.cluster.host(host).run('ip', 'xfrm', 'policy'), '');
  }
});

test('the VM of a host that is cut off for three minutes runs elsewhere, and no old write lands', async (t) => {
  const startMs = performance.now();
  const outage = cutOff(t, ['a'], 180);
  const target = await site.failoverTarget('a', ['b', 'c']);
  t.diagnostic(`it runs on ${target} after ${Math.round((performance.now() - startMs) / 1000)} s`);
  await site.checksItsDisk('a', target);
  // From now on nobody may change the disk, and nobody else has a lock to prevent it.
  await clientOf(site.cluster, target).stopVm('a', true);
  const disk = (): Buffer => readFileSync(join(EXPORTED, 'a.raw'));
  const [before, oldOutput] = [disk(), site.serial('a', 'a')];
  assert.doesNotMatch(logOf('a'), WOULD_RESET);
  await outage;

  await until(() => WOULD_RESET.test(logOf('a')), 'a resets, to discard its writes', PATIENT);
  // The stand-in leaves the host on, which gives its NFS client every chance to reconnect.
  await delay(30_000);
  assert.ok(disk().equals(before));
  assert.equal(site.serial('a', 'a'), oldOutput);
  const connections = await site.cluster.host('a').run('ss', '-Htn', 'dport', '2049');
  assert.equal(connections, '');
  for (const host of ['b', 'c']) {
    await site.checksItsDisk(host, host);
    assert.doesNotMatch(logOf(host), /killing|would reset/);
  }
});
