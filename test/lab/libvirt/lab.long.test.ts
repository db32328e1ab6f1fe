/** The lab of libvirt hosts does what the other tests rely on. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { imageOf, serialOutput } from '../../../bench/libvirt/cluster/domains.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import {
  keepsWriting,
  readLedger,
  virtInstall,
} from '../../../bench/libvirt/cluster/virt-install.ts';
import { until } from '../../util/until.ts';

test('the libvirt lab can kill daemons, cut links and power off hosts, and its guest detects a second copy and a bad disk', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'], dwcp: 'checkout' }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const plan = { name: 'vm1', disk: { on: 'local', workBytes: 16 * 4096 } } as const;
    await lab.launch('a', plan);
    await a.restartDaemon();
    await lab.killAgent('a');
    await lab.startAgent('a');
    assert.match(await lab.dwcp('a', 'status'), /\bb\b/);
    assert.equal(await a.virsh('domstate', 'vm1'), 'running');
    await lab.countsOn('a', 'vm1', 40);

    const ping = () => a.run('ping', '-c1', '-W0.3', b.address);
    await lab.cut('a', 'b');
    await assert.rejects(ping());
    await lab.heal('a', 'b');
    await ping();

    assert.deepEqual(lab.repeatedTicks('vm1'), []);
    await lab.launch('b', plan);
    await lab.countsOn('b', 'vm1');
    assert.notDeepEqual(lab.repeatedTicks('vm1'), []);
    writeFileSync(a.file(imageOf(plan)), Buffer.alloc(16 * 4096), { flag: 'r+' });
    await until(() => serialOutput(a, 'vm1').includes('BAD block'), 'the guest finds the damage');

    await lab.host('b').powerOff();
    await lab.host('b').powerOn();
    assert.equal(await b.virsh('domstate', 'vm1'), 'shut off');
    await lab.settled();
  });
});

test('the test guest made by virt-install records a clean shutdown, and detects a second writer on its disk', async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'], dwcp: 'none' }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const image = `${lab.shared}/web.qcow2`;
    await virtInstall(a, 'web', image, { args: ['--autostart'] });
    await a.shutDown('reboot');
    assert.equal((await readLedger(b, image)).shutdowns, 1);
    await a.powerOn();
    assert.equal((await keepsWriting(a, image)).boots, 2);

    const drive = `file=${image},file.locking=off`;
    b.spawn('qemu-system-x86_64', '-nodefaults', '-display', 'none', '-drive', drive);
    await until(async () => (await readLedger(a, image)).mismatches > 0, 'a guest notices');
    await assert.rejects(keepsWriting(a, image), /two writers/);
  });
});

test('the libvirt lab removes its hosts and files when the program that started it is killed', async () => {
  const module = new URL('../../../bench/libvirt/cluster/lab.js', import.meta.url);
  const program = `
    const { LibvirtCluster } = await import('${module}');
    const lab = await new LibvirtCluster({ hosts: ['a'], dwcp: 'none' }).start();
    console.log(JSON.stringify([lab.host('a').file('/etc'), lab.shared]));`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program]);
  const paths: string[] = JSON.parse(String(await once(child.stdout, 'data')));
  const existed = paths.map(existsSync);
  child.kill('SIGKILL');
  assert.deepEqual(existed, [true, true]);
  await until(() => !paths.some(existsSync), 'the host and its files are gone');
});
