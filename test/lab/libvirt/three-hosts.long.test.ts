/** A cluster takes over the domains of three libvirt hosts, and keeps them through the loss of one. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FENCING_COMMAND } from '../../../bench/libvirt/cluster/fencing.ts';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const ADDRESSES = { full: '10.77.0.100', web: '10.77.0.101' };
const BOOT = { withinMs: 300_000, everyMs: 500 };
const disk = { on: 'shared' } as const;

async function hostsShowing(lab: LibvirtCluster, domain: string): Promise<string> {
  const on = lab.hosts.filter(({ isOn }) => isOn);
  const lists = await Promise.all(on.map((host) => host.virsh('list', '--all', '--name')));
  return on.flatMap(({ name }, at) => (lists[at]?.split('\n').includes(domain) ? name : [])).join();
}

test('on three hosts, domains are adopted, evacuated, prevented from starting twice, and failed over', async () => {
  const settings = {
    libvirt: { sharedRam: true },
    fencing: { command: FENCING_COMMAND, afterMs: 10_000 },
  };
  await withLibvirtCluster({ settings }, async (lab) => {
    const a = lab.host('a');
    const ping = (address: string) => a.run('ping', '-c1', '-W1', address).catch(() => null);
    const linux = { system: 'linux', disk } as const;
    await lab.launch('a', {
      name: 'full',
      ...linux,
      uefi: true,
      tpm: true,
      address: ADDRESSES.full,
    });
    await lab.launch('a', { name: 'small', disk });
    await lab.define('b', { name: 'off' });
    await lab.launch('c', { name: 'web', ...linux, address: ADDRESSES.web });
    const adopt = ['vm', 'adopt', '--libvirt', '--all', '--shared-disk', lab.shared];
    assert.match(
      await lab.dwcp('a', ...adopt),
      /^full is now managed.*\n.*cannot fail over.*swtpm.*\nsmall is now/,
    );
    assert.equal(await lab.dwcp('b', ...adopt), 'off is now managed by dwcp (shut off)');
    assert.equal(await lab.dwcp('c', ...adopt), 'web is now managed by dwcp (running)');
    assert.equal(await lab.dwcp('c', ...adopt), 'web is managed already');
    const oldCopy = `${lab.shared}/old.xml`;
    a.write(oldCopy, await a.virsh('dumpxml', '--inactive', 'full'));

    await lab.dwcp('a', 'evacuate', 'a').catch(({ stdout }) => assert.fail(stdout));
    await until(async () => (await a.virsh('list', '--all', '--name')) === '', 'a shows nothing');
    const home = await hostsShowing(lab, 'full');
    assert.match(home, /^[bc]$/);
    await lab.countsOn(home, 'full');
    await until(() => ping(ADDRESSES.full), 'the migrated VM answers');
    await lab.countsOn(await hostsShowing(lab, 'small'), 'small');
    assert.deepEqual([...lab.repeatedTicks('full'), ...lab.repeatedTicks('small')], []);

    // The agent drops a leftover definition once, and may take this one for that.
    await until(async () => {
      const output = await a.virsh(`define ${oldCopy}; start full`).then(() => 'started', String);
      assert.notEqual(output, 'started');
      return output.includes(`dwcp: "full" is owned by "${home}"`);
    }, 'the hook refuses virsh start');

    await lab.host('c').powerOff();
    await until(() => ping(ADDRESSES.web), 'the restarted VM answers', {
      ...BOOT,
      seen: () => lab.journals(),
    });
    const target = await hostsShowing(lab, 'web');
    assert.match(target, /^[ab]$/);
    await lab.countsOn(target, 'web');

    await lab.host('c').powerOn();
    await until(async () => (await hostsShowing(lab, 'web')) === target, 'c drops its copy');
  });
});
