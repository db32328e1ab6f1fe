/** Domains whose disks nobody declared, on stock hosts whose libvirt leaves owners alone. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const lab: LibvirtCluster = new LibvirtCluster({
  qemuConf: { dynamic_ownership: 0 },
  settingsOf: () => ({
    group: { electionMs: 2000 },
    libvirt: { allow: { paths: [lab.shared] } },
    fencing: { command: lab.fencingCommand, afterMs: 5000 },
  }),
});
before(() => lab.start());
after(() => lab.stop());

async function adoptAndMigrate(name: 'local' | 'shared'): Promise<number> {
  await lab.launch('a', { name, disk: { on: name, format: 'qcow2' } });
  await lab.dwcp('a', 'vm', 'adopt', '--libvirt', name);
  const { disks } = await lab.client('a').migrate(name, { to: 'b', disks: 'auto' }, () => {});
  await lab.countsOn('b', name);
  return disks.length;
}

test("a local disk is copied to an image that QEMU's user can open", async () => {
  assert.equal(await adoptAndMigrate('local'), 1);
});

test('a disk proven to be shared is not copied, and failover skips a host that has only a copy of it', async () => {
  assert.equal(await adoptAndMigrate('shared'), 0);
  await until(async () => {
    const domains = await lab.client('a').definedVms();
    return domains.some(
      ({ vm, spec }) => vm === 'shared' && 'localDisks' in spec && spec.localDisks.length === 0,
    );
  }, 'the log has the proof');
  await lab.host('a').run('cp', '-a', lab.shared, '/srv/copy');
  await lab.host('a').run('mount', '--bind', '/srv/copy', lab.shared);
  await lab.powerOff('b');
  const runs = (host: string): boolean => Boolean(lab.host(host).qemuPid('shared'));
  await until(() => runs('a') || runs('c'), 'the domain fails over', { withinMs: 120_000 });
  assert.deepEqual([runs('a'), runs('c')], [false, true]);
});
