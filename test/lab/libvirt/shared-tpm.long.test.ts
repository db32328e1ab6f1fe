/**
 * libvirt deletes the TPM state of a domain that leaves or fails to arrive, even if hosts share it.
 * The lab's swtpm is too old to migrate a shared state, so a file in each host's own stands for it.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

test('no migration deletes a TPM state, however it ends', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'] }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    await lab.launch('a', { name: 'vm1', tpm: true });
    await lab.client('a').adoptDomain({ name: 'vm1', sharedDisks: [] });
    const mark = `/var/lib/libvirt/swtpm/${await a.virsh('domuuid', 'vm1')}/tpm2/mark`;
    const deletedBy = new Set();
    const watching = async (host = a, what = '', work = async () => {}) => {
      await host.run('install', '-D', '/dev/null', mark);
      await work();
      await until(async () => (await host.virsh('list', '--all', '--name')) === '', 'no copy');
      if (!existsSync(host.file(mark))) deletedBy.add(what);
    };

    await watching(b, 'a cancelled migration', async () => {
      const held = lab.dwcp('a', 'migrate', 'vm1', '--to', 'b', '--hold').catch(() => null);
      const isHeld = async () => /held/.test(await lab.dwcp('a', 'migrations'));
      await until(isHeld, 'the migration is held', { everyMs: 1000 });
      await lab.dwcp('a', 'cancel', 'vm1');
      await held;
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
