/** A stopped domain with UEFI, a TPM, a local disk and snapshots migrates between stock hosts. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const DISK = '/var/lib/libvirt/images/mail disk.qcow2';
const NVRAM = '/var/lib/libvirt/qemu/nvram/mail_VARS.fd';
/** In a part of OVMF's variable store that it leaves alone. */
const MARK_OFFSET = 0x40000;
const XML = `<domain type='qemu'><name>mail</name><memory unit='MiB'>128</memory>
  <os firmware='efi'><type arch='x86_64' machine='q35'>hvm</type></os>
  <features><acpi/></features>
  <devices>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2'/>
      <source file='${DISK}'/><target dev='vda' bus='virtio'/></disk>
    <tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>
  </devices>
</domain>`;

const domainsOn = (host: LabHost): Promise<string> => host.virsh('list', '--all', '--name');
const snapshotsOn = (host: LabHost): Promise<string> =>
  host.virsh('snapshot-list', 'mail', '--name', '--topological');
const io = (host: LabHost, command: string): Promise<string> =>
  host.run('qemu-io', '-c', command, DISK);

test('a stopped domain migrates there and back with all that it has, and boots and reverts at the destination', async () => {
  await withLibvirtCluster({ dwcp: 'checkout' }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const migrateTo = (host: string, ...flags: string[]): Promise<string> =>
      lab.dwcp('c', 'migrate', 'mail', '--to', host, ...flags);
    const runAndStop = async (host: LabHost): Promise<void> => {
      await host.virsh('start', 'mail');
      await until(async () => (await lab.client(host.name).guests()).length > 0, 'it is managed');
      await lab.dwcp('c', 'vm', 'stop', 'mail', '--force');
    };
    await a.run('qemu-img', 'create', '-f', 'qcow2', DISK, '1G');
    await a.sh(`head -c 4M /dev/urandom > /tmp/noise`);
    await io(a, 'write -s /tmp/noise 8M 4M');
    await io(a, 'write -P 1 0 1M');
    a.write('/tmp/mail.xml', XML);
    await a.virsh('define', '/tmp/mail.xml');
    await a.virsh('start', 'mail', '--paused');
    await a.virsh('destroy', 'mail');
    await a.virsh('snapshot-create-as', 'mail', 'before-update');
    await io(a, 'write -P 2 0 1M');
    await a.sh(`printf 'set on a' | dd of=${NVRAM} bs=1 seek=${MARK_OFFSET} conv=notrunc`);
    const tpm = `/var/lib/libvirt/swtpm/${await a.virsh('domuuid', 'mail')}/tpm2/tpm2-00.permall`;
    const assertEqualOnBothHosts = (): void => {
      for (const file of [DISK, NVRAM, tpm])
        assert.ok(readFileSync(a.file(file)).equals(readFileSync(b.file(file))), file);
    };
    await assert.rejects(lab.dwcp('a', 'migrate', 'mail', '--to', 'b'), /dwcp vm adopt/);
    await lab.dwcp('a', 'vm', 'adopt', '--libvirt', 'mail');
    assert.match(await migrateTo('b', '--check'), /the VM is stopped\ndisk +vda.*nvram.*tpm/s);

    // The destination loses its power during the first attempt.
    let isCopying = false;
    const slow = lab.client('a').migrate('mail', { to: 'b', maxBandwidth: 65_536 }, (progress) => {
      isCopying ||= progress.wireBytes > 0;
    });
    await Promise.race([until(() => isCopying, 'blocks travel'), slow]);
    const cancelled = assert.rejects(slow);
    for (const host of [a, b]) await assert.rejects(host.virsh('start', 'mail'), /is migrating/);
    await lab.powerOff('b');
    const [{ migrationId } = assert.fail()] = await lab.client('a').migrations();
    await lab.client('a').cancel(migrationId);
    await cancelled;
    await runAndStop(a);
    await lab.powerOn('b');
    await lab.settled();

    const receipt = await migrateTo('b');
    assert.doesNotMatch(receipt, /downtime|arriving/);
    assert.match(receipt, /it stays stopped.*disk vda .* every block is equal/s);
    assertEqualOnBothHosts();
    assert.equal(await domainsOn(a), '');
    assert.equal(await b.virsh('domstate', 'mail'), 'shut off');
    assert.equal(await snapshotsOn(b), 'before-update');
    await assert.rejects(lab.dwcp('c', 'vm', 'start', 'mail', '--on', 'a'), /on "b", not on "a"/);
    await runAndStop(b);
    await io(b, 'read -P 2 0 1M');
    await b.virsh('snapshot-revert', 'mail', 'before-update');
    await io(b, 'read -P 1 0 1M');

    // An external snapshot makes the disk a backing file.
    await b.virsh('snapshot-create-as', 'mail', 'overlay', '--disk-only');
    await b.sh(`printf 'set on b' | dd of=${NVRAM} bs=1 seek=${MARK_OFFSET} conv=notrunc`);
    await migrateTo('a');
    assertEqualOnBothHosts();
    assert.equal(await snapshotsOn(a), 'before-update\noverlay');
    assert.equal(await lab.dwcp('c', 'vm', 'start', 'mail').then(() => domainsOn(a)), 'mail');
    await assert.rejects(migrateTo('b', '--disks', 'auto'), /virsh snapshot-delete/);
    await lab.dwcp('c', 'vm', 'stop', 'mail', '--force');
    await migrateTo('b');
    await runAndStop(b);
    await lab.dwcp('c', 'status', '--check');
  });
});
