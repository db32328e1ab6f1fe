/** A cluster takes over the domains of three libvirt hosts, and keeps them through the loss of one. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type LibvirtCluster, withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const STATE = ['/var/lib/libvirt/qemu/nvram', '/var/lib/libvirt/swtpm'];
const ADDRESS = '10.77.0.100';
const BOOT = { withinMs: 300_000, everyMs: 500 };
const disk = { on: 'shared', relabel: false } as const;

async function hostsShowing(lab: LibvirtCluster, domain: string): Promise<string> {
  const on = lab.hosts.filter(({ isOn }) => isOn);
  const lists = await Promise.all(on.map((host) => host.virsh('list', '--all', '--name')));
  return on.flatMap(({ name }, at) => (lists[at]?.split('\n').includes(domain) ? name : [])).join();
}

test('domains are adopted, evacuated, kept from a second start, and fail over', async () => {
  let command: readonly string[] = [];
  const settingsOf = () => ({ fencing: { command, afterMs: 3_000 } });
  await withLibvirtCluster({ alsoShared: STATE, agents: false, settingsOf }, async (lab) => {
    const a = lab.host('a');
    const answers = () => a.run('ping', '-c1', '-W1', ADDRESS).catch(() => null);
    command = lab.fencingCommand;
    await lab.startAgents();
    await lab.launch('a', {
      name: 'full',
      system: 'linux',
      uefi: true,
      tpm: true,
      address: ADDRESS,
      disk,
    });
    await lab.launch('a', { name: 'small', disk });
    await lab.launch('c', { name: 'third' });
    await lab.define('b', { name: 'off' });
    for (const { name } of lab.hosts) {
      const adopted = await lab.dwcp(
        name,
        'vm',
        'adopt',
        '--libvirt',
        '--all',
        '--shared-disk',
        lab.shared,
        ...STATE,
      );
      assert.match(adopted, /is now managed/);
      assert.doesNotMatch(adopted, /cannot fail over/);
    }
    const oldCopy = `${lab.shared}/old.xml`;
    await a.run('sh', '-c', `virsh -c qemu:///system dumpxml --inactive full > ${oldCopy}`);

    await lab.dwcp('a', 'evacuate', 'a').catch(({ stdout }) => assert.fail(stdout));
    await until(async () => (await a.virsh('list', '--all', '--name')) === '', 'a shows nothing');
    const home = await hostsShowing(lab, 'full');
    assert.match(home, /^[bc]$/);
    await lab.countsOn(home, 'full');
    await lab.countsOn(await hostsShowing(lab, 'small'), 'small');
    assert.deepEqual([...lab.repeatedTicks('full'), ...lab.repeatedTicks('small')], []);

    // The agent may drop the definition as a leftover, so both are tried until the hook has spoken.
    const start = `virsh -c qemu:///system 'define ${oldCopy}; start full'`;
    await until(async () => {
      const said = await a.run('sh', '-c', start).then(() => 'started', String);
      assert.notEqual(said, 'started');
      return said.includes(`dwcp: "full" is owned by "${home}"`);
    }, 'the hook refuses virsh start');

    await lab.powerOff(home);
    assert.equal(await answers(), null);
    await until(answers, 'the restarted VM answers', BOOT);
    const refuge = (await lab.client('a').status()).owners.find(({ vm }) => vm === 'full')?.owner;
    assert.ok(refuge !== undefined && refuge !== home);
    await lab.countsOn(refuge, 'full');

    await lab.powerOn(home);
    await until(async () => (await hostsShowing(lab, 'full')) === refuge, 'one host shows it');
  });
});
