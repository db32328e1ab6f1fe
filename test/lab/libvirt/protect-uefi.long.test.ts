/** Protects UEFI domains as the README does, on hosts whose NVRAM directories are their own. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const MARK = 'only this domain has these bytes';
/** In a part of OVMF's variable store that it leaves alone. */
const MARK_OFFSET = 0x40000;

const xmlOf = (name: string): string =>
  `<domain type='qemu'><name>${name}</name><memory unit='MiB'>128</memory>
    <os firmware='efi'><type arch='x86_64' machine='q35'>hvm</type></os>
    <features><acpi/></features>
    <devices><disk type='file' device='disk'><driver name='qemu' type='raw'/>
      <source file='${SHARED}/${name}.raw'/><target dev='vda' bus='virtio'/></disk></devices>
  </domain>`;

test('UEFI variables move to shared storage at a migration and at a start, and the domain is then protected', async () => {
  await withLibvirtCluster({}, async (lab) => {
    const a = lab.host('a');
    for (const name of ['web', 'db']) {
      await a.run('truncate', '-s', '16M', `${SHARED}/${name}.raw`);
      a.write(`${SHARED}/${name}.xml`, xmlOf(name));
      await a.virsh('define', `${SHARED}/${name}.xml`);
      await a.virsh('start', name, '--paused');
      await a.virsh('destroy', name);
      const nvram = `/var/lib/libvirt/qemu/nvram/${name}_VARS.fd`;
      await a.sh(`printf '${MARK}' | dd of=${nvram} bs=1 seek=${MARK_OFFSET} conv=notrunc`);
    }
    await a.virsh('start', 'web');
    // The second has only its disk declared, not the directory.
    await lab.dwcp('a', 'vm', 'adopt', '--libvirt', 'db', '--shared-disk', `${SHARED}/db.raw`);
    await lab.dwcp('a', 'vm', 'adopt', '--libvirt', '--all', '--shared-disk', SHARED);
    await assert.rejects(lab.dwcp('b', 'vm', 'protect', '--all'), ({ stdout }) => {
      assert.match(
        stdout,
        /db is not protected yet: its UEFI variables.*\nweb is not protected yet/,
      );
      return true;
    });
    const problems = async () => (await lab.client('c').status()).health.problems.join('\n');
    await until(async () => /"web" would not survive/.test(await problems()), 'it is a problem');

    await lab.dwcp('c', 'migrate', 'web', '--to', 'b');
    await lab.dwcp('c', 'vm', 'start', 'db');
    const isCovered = async () =>
      (await lab.client('c').clusterVms()).every(({ survival }) => survival?.by === 'lease');
    await until(isCovered, 'both are covered', { everyMs: 500 });
    assert.match(await lab.dwcp('c', 'vm', 'protect', '--all'), /web is protected on b/);
    await until(async () => (await problems()) === '', 'the problem is gone');

    await lab.dwcp('c', 'migrate', 'db', '--to', 'c');
    await lab.dwcp('c', 'vm', 'stop', 'web', '--force');
    await lab.dwcp('c', 'vm', 'start', 'web', '--on', 'c');
    await until(isCovered, 'both are covered again', { everyMs: 500 });
    for (const name of ['web', 'db']) {
      const nvram = `${SHARED}/${name}_VARS.dwcp-shared.fd`;
      assert.ok((await lab.host('c').virsh('dumpxml', name)).includes(nvram));
      assert.ok(readFileSync(a.file(nvram)).includes(MARK));
    }
  });
});
