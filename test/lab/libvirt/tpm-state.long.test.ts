/**
 * libvirt deletes the TPM state of a domain that leaves or fails to arrive, even if hosts share it.
 * The lab's swtpm is too old to migrate a shared state, so a file in each host's own stands for it.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

test('a TPM state is not deleted by a completed, cancelled or refused migration', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'] }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    await lab.launch('a', { name: 'vm1', tpm: true });
    await lab.client('a').adoptDomain({ name: 'vm1', sharedDisks: [] });
    const mark = `/var/lib/libvirt/swtpm/${await a.virsh('domuuid', 'vm1')}/tpm2/mark`;
    const deletedBy = new Set<string>();
    const watching = async (host: LabHost, what: string, work: () => Promise<void>) => {
      await host.run('install', '-D', '/dev/null', mark);
      await work();
      const isGone = async () => (await host.virsh('list', '--all', '--name')) === '';
      await until(isGone, `${host.name} has no copy after ${what}`, { everyMs: 200 });
      if (!existsSync(host.file(mark))) deletedBy.add(what);
    };

    await watching(b, 'a cancelled migration', async () => {
      // Compressed, this guest would arrive before its migration is cancelled.
      await lab.client('a').setLinkMode('b', 'datacenter');
      let id = '';
      const slow = { to: 'b', maxBandwidth: 65_536 };
      const migration = lab.client('a').migrate('vm1', slow, ({ phase, migrationId }) => {
        if (phase === 'precopy') id = migrationId;
      });
      await Promise.race([until(() => id, 'pages travel'), migration]);
      const cancelled = assert.rejects(migration, { code: 'ERR_DWCP_CANCELLED' });
      await lab.client('a').cancel(id);
      await cancelled;
    });
    await watching(b, 'a refused virsh migrate', async () => {
      await assert.rejects(a.virsh('migrate', '--live', 'vm1', b.uri), /dwcp: /);
    });
    await watching(a, 'a completed migration', async () => {
      await lab.client('a').migrate('vm1', { to: 'b' }, () => {});
      await lab.countsOn('b', 'vm1');
    });
    await watching(a, 'a refused virsh migrate of a domain that has migrated', async () => {
      await assert.rejects(b.virsh('migrate', '--live', 'vm1', a.uri), /dwcp: /);
    });
    assert.deepEqual([...deletedBy], []);

    await lab.client('b').migrate('vm1', { to: 'a' }, () => {});
    await lab.countsOn('a', 'vm1');
  });
});
