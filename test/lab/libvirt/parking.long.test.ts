/** Network outages on stock hosts, whose protected domains are parked and not killed. */
import assert from 'node:assert/strict';
import { readFileSync, statSync } from 'node:fs';
import { test } from 'node:test';
import { imageOf } from '../../../bench/libvirt/cluster/domains.ts';
import { type LabHost, QEMU_UID, SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const disk = { on: 'shared', format: 'qcow2' } as const;
const SLOWLY = { everyMs: 300, withinMs: 120_000 };

function isFrozen(host: LabHost, domain: string): boolean {
  return / T /.test(readFileSync(`/proc/${host.qemuPid(domain)}/stat`, 'utf8'));
}

for (const release of [12, 13] as const) {
  test(`Debian ${release}: parked domains outlast their agent and libvirtd, and yield their disks to a takeover`, async () => {
    await withLibvirtCluster({ release, dwcp: 'checkout' }, async (lab) => {
      const a = lab.host('a');
      const names = ['web', 'idle'];
      await lab.launch('a', { name: 'web', disk });
      await lab.launch('a', { name: 'idle', disk });
      await lab.launch('a', { name: 'other' });
      await a.virsh('suspend', 'idle');
      for (const name of names)
        await lab.dwcp('a', 'vm', 'adopt', '--libvirt', name, '--shared-disk', SHARED);
      await lab.dwcp('a', 'vm', 'protect', ...names);
      const pids = names.map((name) => a.qemuPid(name));
      const untilParked = () =>
        until(() => names.every((name) => isFrozen(a, name)), 'both are parked', SLOWLY);

      await Promise.all([lab.cut('a'), lab.cut('b')]);
      await untilParked();
      assert.match(await lab.dwcp('a', 'vm', 'list'), /web .*paused/);
      await lab.killAgent('a');
      await a.restartDaemon();
      await a.virsh('suspend', 'other');
      await a.virsh('resume', 'other');
      await lab.countsOn('a', 'other');
      await lab.startAgent('a');
      await Promise.all([lab.heal('a'), lab.heal('b')]);
      await lab.countsOn('a', 'web');
      await until(() => !isFrozen(a, 'idle'), 'the paused domain is thawed', SLOWLY);
      assert.equal(await a.virsh('domstate', 'idle'), 'paused');
      assert.deepEqual(
        names.map((name) => a.qemuPid(name)),
        pids,
      );
      const isCovered = async () =>
        (await lab.client('b').clusterVms()).every(({ survival }) => survival?.by === 'lease');
      await until(isCovered, 'both are covered again', SLOWLY);

      await lab.cut('a');
      await untilParked();
      const findSuccessor = () => lab.hosts.find((host) => host !== a && host.qemuPid('web'));
      const successor = await until(findSuccessor, 'another host takes over', SLOWLY);
      await lab.countsOn(successor.name, 'web');
      assert.equal(a.qemuPid('web'), pids[0]);
      await lab.heal('a');
      const isCleanedUp = async () => (await a.virsh('list', '--all', '--name')) === 'other';
      await until(isCleanedUp, 'the parked copies are removed', SLOWLY);
      assert.equal(statSync(a.file(imageOf({ name: 'web', disk }))).uid, QEMU_UID);
      await lab.countsOn(successor.name, 'web');
    });
  });
}
