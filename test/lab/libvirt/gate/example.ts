/** The tutorial's libvirt part, on hosts that have only had the package installed, init and join. */
import assert from 'node:assert/strict';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../../bench/libvirt/cluster/virt-install.ts';
import type { MigrationReceipt } from '../../../../src/api.ts';
import { untilEqual } from '../../../util/until.ts';
import { TUTORIAL_COMMANDS } from './tutorial-commands.ts';

export async function migratesTwice(lab: LibvirtCluster): Promise<void> {
  const image = `${lab.shared}/web.qcow2`;
  await virtInstall(lab.host('a'), 'web', image);
  const { adopt, migrate, migrateAgain, drain, restore } = TUTORIAL_COMMANDS;
  const run = (host: string, command: string): Promise<string> =>
    lab.dwcp(host, ...command.replace('host-', '').replace('/srv/shared', lab.shared).split(' '));
  await assert.rejects(run('b', 'host drain a --dry-run'), /does not manage: web/);
  await run('a', adopt);

  for (const [command, from, to, dataPath] of [
    [migrate, 'a', 'b', 'stream'],
    [migrateAgain, 'b', 'c', 'direct'],
  ] as const) {
    const json = await run(from, `${command} --json`);
    const { memory, verified } = JSON.parse(json.split('\n').at(-1) ?? '')
      .receipt as MigrationReceipt;
    assert.deepEqual({ memory, verified }, { memory: dataPath, verified: true }, json);
    const left = () => lab.host(from).virsh('list', '--all', '--name');
    await untilEqual(left, '', `the domain has left ${from}`);
    const { boots } = await keepsWriting(lab.host(to), image);
    assert.equal(boots, 1);
    assert.equal(await lab.host(to).run('stat', '-c%U', image), 'libvirt-qemu');
  }

  const domainsOnC = () => lab.host('c').virsh('list', '--all', '--name');
  await run('a', drain);
  await untilEqual(domainsOnC, '', 'the domain has left the drained host');
  await run('a', restore);
  await untilEqual(domainsOnC, 'web', 'the domain is back');
  assert.equal((await keepsWriting(lab.host('c'), image)).boots, 1);

  for (const host of lab.hosts) {
    const edited = await host.sh('dpkg --verify $(dpkg -S /etc/libvirt/*.conf | cut -d: -f1)');
    assert.equal(edited, '', `libvirt's files on ${host.name} are as Debian ships them`);
  }
}
