/** An administrator's week on stock hosts, and what the cluster remembers of it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openTunnel } from '../../../bench/libvirt/cluster/agent.ts';
import { SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { ClusterEvent } from '../../../src/ports/events.ts';
import { Browser } from '../../util/browser.ts';
import { until } from '../../util/until.ts';

const SLOWLY = { everyMs: 1_000, withinMs: 240_000 };
const WEB_IMAGE = `${SHARED}/web.qcow2`;
const MAIL_IMAGE = '/var/lib/libvirt/images/mail.qcow2';

test('adoptions, a patch day and a power cut are all in the history, on every host and in a browser', async (t) => {
  await withLibvirtCluster({}, async (lab) => {
    try {
      await installDomains(lab);
      const migrations = await patchDay(lab);
      const survivor = await cutPower(lab);
      t.diagnostic(await lab.dwcp(survivor, 'events'));
      const events = await checkHistory(lab, migrations, survivor);
      await checkWebUi(lab, events, survivor);
    } catch (error) {
      console.error(await lab.journals());
      throw error;
    }
  });
});

/** `web` on a has a shared disk, and `mail` on b a local one. */
async function installDomains(lab: LibvirtCluster): Promise<void> {
  await lab.dwcp('c', 'config', 'set', 'storage.shared', SHARED);
  await lab.dwcp('c', 'config', 'set', 'libvirt.adopt', 'true');
  await lab.dwcp('c', 'config', 'set', 'drain.disks', 'auto');
  await virtInstall(lab.host('a'), 'web', WEB_IMAGE);
  await virtInstall(lab.host('b'), 'mail', MAIL_IMAGE);
  const areAdopted = async () => {
    const vms = JSON.parse(await lab.dwcp('c', 'vm', 'list', '--all', '--json'));
    return vms.filter(({ state }: { state: string }) => state === 'running').length === 2;
  };
  await until(areAdopted, 'both domains are adopted', SLOWLY);
}

/** Resolves with the migrations that the hosts' processes showed, as "VM FROM TO". */
async function patchDay(lab: LibvirtCluster): Promise<string[]> {
  const migrations: string[] = [];
  const places = new Map([
    ['web', 'a'],
    ['mail', 'b'],
  ]);
  const noteMigrations = async (): Promise<void> => {
    for (const [vm, from] of places) {
      const to = await hostOf(lab, vm);
      if (to !== from) migrations.push(`${vm} ${from} ${to}`);
      places.set(vm, to);
    }
  };
  for (const [name, other] of [
    ['a', 'b'],
    ['b', 'c'],
    ['c', 'a'],
  ] as const) {
    await lab.dwcp(name, 'host', 'drain', name);
    await noteMigrations();
    await lab.host(name).shutDown('reboot');
    // The restore is asked for while the host is still off.
    await Promise.all([lab.dwcp(other, 'host', 'restore', name), lab.host(name).powerOn()]);
    await noteMigrations();
    await lab.settled();
  }
  assert.deepEqual(Object.fromEntries(places), { web: 'a', mail: 'b' });
  assert.equal((await keepsWriting(lab.host('a'), WEB_IMAGE)).boots, 1);
  assert.equal((await keepsWriting(lab.host('b'), MAIL_IMAGE)).boots, 1);
  return migrations;
}

/** Resolves with the host that has taken `web` over, once a is back. */
async function cutPower(lab: LibvirtCluster): Promise<string> {
  await lab.dwcp('c', 'vm', 'protect', 'web');
  await lab.powerOff('a');
  assert.match(await lab.dwcp('c', 'vm', 'show', 'web'), /web\.qcow2/);
  const survivor = await hostOf(lab, 'web');
  const hasBooted = async () => (await keepsWriting(lab.host(survivor), WEB_IMAGE)).boots === 2;
  await until(hasBooted, 'web boots again', SLOWLY);
  await lab.powerOn('a');
  return survivor;
}

async function checkHistory(
  lab: LibvirtCluster,
  migrations: readonly string[],
  survivor: string,
): Promise<readonly ClusterEvent[]> {
  const eventsOn = async (host: string): Promise<ClusterEvent[]> =>
    JSON.parse(await lab.dwcp(host, 'events', '--last', 'all', '--json')).events;
  const events = await eventsOn('a');
  for (const host of ['b', 'c'])
    assert.deepEqual((await eventsOn(host)).slice(0, events.length), events);

  const of = (kind: string) => events.filter((event) => event.kind === kind);
  const described = (kind: string) =>
    of(kind).map(({ vm, from, host }) => [vm, from, host].filter(Boolean).join(' '));
  assert.equal(of('setting').length, 3);
  assert.deepEqual(described('adoption').sort(), ['mail b', 'web a']);
  assert.deepEqual(described('drain'), ['a', 'b', 'c']);
  assert.deepEqual(described('restore'), ['a', 'b', 'c']);
  assert.deepEqual(described('migration').sort(), [...migrations].sort());
  for (const { result, reason, by } of of('migration')) {
    assert.equal(result, 'done');
    assert.match(`${reason}`, /drain|restor/);
    assert.notEqual(by, null);
  }
  assert.deepEqual(described('failover'), [`web a ${survivor}`]);
  return events;
}

async function checkWebUi(
  lab: LibvirtCluster,
  events: readonly ClusterEvent[],
  survivor: string,
): Promise<void> {
  const browser = await Browser.open();
  const link = new URL(await lab.dwcp('a', 'ui'));
  const tunnel = await openTunnel(lab.host('a'), link.host);
  try {
    link.host = `localhost:${tunnel.port}`;
    await browser.go(link.href);
    await browser.textWith('Quorum');
    await browser.go(new URL('/events', link).href);
    await browser.rowWith('Events', new RegExp(`failed over a -> ${survivor}\\tweb`));
    const rows = (await browser.rows('Events')).reverse();
    for (const [index, { vm, host, reason }] of events.entries()) {
      const row = rows[index]?.join(' ') ?? '';
      for (const text of [vm ?? host ?? '', reason ?? '']) assert.ok(row.includes(text), row);
    }
  } finally {
    await browser.close();
    tunnel.close();
  }
}

/** Waits until exactly one host has a QEMU for the VM. */
function hostOf(lab: LibvirtCluster, vm: string): Promise<string> {
  const only = () => {
    const [first, second] = lab.hosts.filter((host) => host.isOn && host.qemuPid(vm) !== null);
    return second === undefined && first?.name;
  };
  return until(only, `${vm} runs on one host`, SLOWLY);
}
