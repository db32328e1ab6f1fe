/**
 * libvirt deletes the TPM state of a domain that leaves or fails to arrive, even if hosts share it.
 * The lab's swtpm is too old to migrate a shared state, so a file in each host's own stands for it.
 */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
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

test('a domain whose NVRAM, TPM state or saved memory is missing starts only once that is given up', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'] }, async (lab) => {
    const [a, client] = [lab.host('a'), lab.client('b')];
    const nvram = '/var/lib/libvirt/qemu/nvram/vm1_VARS.fd';
    writeFileSync(
      join(lab.shared, 'vm1.xml'),
      `<domain type='qemu'><name>vm1</name><memory unit='MiB'>64</memory>
        <os><type arch='x86_64' machine='q35'>hvm</type>
          <loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>
          <nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'>${nvram}</nvram></os>
        <features><acpi/></features>
        <devices><tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm></devices>
      </domain>`,
    );
    await a.virsh('define', join(lab.shared, 'vm1.xml'));
    await lab.client('a').adoptDomain({ name: 'vm1', sharedDisks: [] });
    const tpm = `/var/lib/libvirt/swtpm/${await a.virsh('domuuid', 'vm1')}`;
    const backedUp = async () => (await client.recovery({ type: 'backup' })).text;
    const run = async (stateIsLost: boolean) => {
      await client.startVm('vm1', 'a', stateIsLost);
      await until(async () => (await backedUp()).includes(`"${tpm}"`), 'the state is recorded');
      await client.stopVm('vm1', true);
    };
    await run(false);

    await a.run('mv', tpm, `${tpm}.away`);
    await assert.rejects(client.startVm('vm1'), new RegExp(`are missing: ${tpm}$`));
    await assert.rejects(a.virsh('start', 'vm1'), /are missing.*--state-is-lost/);
    await a.run('mv', `${tpm}.away`, tpm);

    await a.virsh('undefine', '--nvram', 'vm1');
    await assert.rejects(client.startVm('vm1'), new RegExp(`are missing: ${nvram}$`));
    assert.ok(existsSync(a.file(`${nvram}.dwcp-copy`)));
    await run(true);

    await client.startVm('vm1');
    await a.virsh('managedsave', 'vm1');
    await until(async () => (await backedUp()).match(/"isSaved": ?true/), 'the save is recorded');
    await a.virsh('undefine', '--keep-nvram', '--managed-save', 'vm1');
    await assert.rejects(client.startVm('vm1'), /the saved memory of "vm1" is missing/);
    await run(true);
  });
});
