/** The tutorial's libvirt part, on hosts that have only had the package installed, init and join. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { SHARED } from '../../../../bench/libvirt/cluster/host.ts';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import {
  keepsWriting,
  readLedger,
  virtInstall,
} from '../../../../bench/libvirt/cluster/virt-install.ts';
import type { MigrationReceipt } from '../../../../src/api.ts';
import { hasTransparentHugePages } from '../../../../src/hypervisors/libvirt/real/ram.ts';
import { HOST_FILES } from '../../../../src/system/host-files.ts';
import { until, untilEqual } from '../../../util/until.ts';
import { TUTORIAL_COMMANDS } from './tutorial-commands.ts';

const IMAGE = `${SHARED}/web.qcow2`;
/** The README's promise. The lease takes 46 s of it on any machine, and the rest is for a busy one. */
const FAILOVER_SEC_MAX = 60;

function runOn(lab: LibvirtCluster, host: string, command: string): Promise<string> {
  return lab.dwcp(host, ...command.replace('host-', '').replace('/srv/shared', SHARED).split(' '));
}

/** Leaves the domain `web` running on c. */
export async function migratesTwice(lab: LibvirtCluster): Promise<void> {
  await virtInstall(lab.host('a'), 'web', IMAGE);
  const { share, adopt, list, migrate, migrateAgain, drain, restore } = TUTORIAL_COMMANDS;
  await assert.rejects(runOn(lab, 'b', 'host drain a --dry-run'), /does not manage: web/);
  await runOn(lab, 'a', share);
  await runOn(lab, 'a', adopt);
  const isAdopted = async () =>
    /^web +running +a +libvirt[^\n]*$/.test((await runOn(lab, 'a', list)).split('\n').at(-1) ?? '');
  await until(isAdopted, 'web is adopted', { everyMs: 1_000 });

  // The hosts share this machine's kernel.
  const isSharingFree = !hasTransparentHugePages(HOST_FILES);
  for (const [command, from, to, dataPath, hasSharedRam] of [
    [migrate, 'a', 'b', 'stream', isSharingFree],
    [migrateAgain, 'b', 'c', isSharingFree ? 'direct' : 'stream', true],
  ] as const) {
    const json = await runOn(lab, from, `${command} --json`);
    const { memory, verified } = JSON.parse(json.split('\n').at(-1) ?? '')
      .receipt as MigrationReceipt;
    assert.deepEqual({ memory, verified }, { memory: dataPath, verified: true }, json);
    const live = await lab.host(to).virsh('dumpxml', 'web');
    assert.equal(live.includes("<access mode='shared'/>"), hasSharedRam, json);
    const left = () => lab.host(from).virsh('list', '--all', '--name');
    await untilEqual(left, '', `the domain has left ${from}`);
    const { boots } = await keepsWriting(lab.host(to), IMAGE);
    assert.equal(boots, 1);
    assert.equal(await lab.host(to).run('stat', '-c%U', IMAGE), 'libvirt-qemu');
  }

  const domainsOnC = () => lab.host('c').virsh('list', '--all', '--name');
  await runOn(lab, 'a', drain);
  await untilEqual(domainsOnC, '', 'the domain has left the drained host');
  await runOn(lab, 'a', restore);
  await untilEqual(domainsOnC, 'web', 'the domain is back');
  assert.equal((await keepsWriting(lab.host('c'), IMAGE)).boots, 1);

  for (const host of lab.hosts) {
    const edited = await host.sh('dpkg --verify $(dpkg -S /etc/libvirt/*.conf | cut -d: -f1)');
    assert.equal(edited, '', `libvirt's files on ${host.name} are as Debian ships them`);
  }
}

export async function failsOver(lab: LibvirtCluster, t: TestContext): Promise<void> {
  const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
  assert.match(await runOn(lab, 'a', TUTORIAL_COMMANDS.protect), /^web is protected on c/);

  const cutMs = performance.now();
  const elapsedSec = (): number => Math.round((performance.now() - cutMs) / 100) / 10;
  await lab.powerOff('c');
  const atCut = await readLedger(a, IMAGE);
  const hostsWithQemu = () => lab.hosts.filter((host) => host.qemuPid('web') !== null);
  const target = await until(() => hostsWithQemu()[0], 'web fails over', { everyMs: 500 });
  const startedSec = elapsedSec();
  const booted = async () => {
    const ledger = await readLedger(b, IMAGE);
    return ledger.boots > atCut.boots && ledger;
  };
  const atBoot = await until(booted, 'its guest boots', { everyMs: 250 });
  const bootedSec = elapsedSec();
  t.diagnostic(
    `after the power cut, QEMU started in ${startedSec} s, and its guest wrote in ${bootedSec} s`,
  );
  assert.ok(bootedSec <= FAILOVER_SEC_MAX, `the failover took ${bootedSec} s`);
  assert.ok(atBoot.writes >= atCut.writes, 'no write is lost');

  await lab.powerOn('c');
  await assert.rejects(c.virsh('start', 'web'), /dwcp: "web" is owned by|failed to get domain/);
  await untilEqual(() => c.virsh('list', '--all', '--name'), '', 'c drops its definition');
  assert.equal((await keepsWriting(target, IMAGE)).boots, atCut.boots + 1);
  assert.deepEqual(
    hostsWithQemu().map(({ name }) => name),
    [target.name],
  );
}
