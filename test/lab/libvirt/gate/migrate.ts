/** A libvirt domain migrates on both data paths, and an abort leaves it as it was. */
import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import type { MigrateOptions } from '../../../../src/api.ts';
import { until } from '../../../util/until.ts';

const MIB = 2 ** 20;

export async function survivesAbortAndPause(
  lab: LibvirtCluster,
  name: 'stream' | 'direct',
): Promise<void> {
  const migrate = async (from: string, vm: string, options: MigrateOptions) => {
    await lab.settled();
    return await lab
      .client(from)
      .migrate(vm, { ...options, sharedRam: name === 'direct' }, () => {});
  };
  const listed = (host: string) => lab.host(host).virsh('list', '--all', '--name');
  const monitor = (vm: string, execute: string) =>
    lab.host('a').virsh('qemu-monitor-command', vm, JSON.stringify({ execute }));
  const settings = async (vm: string) =>
    [await monitor(vm, 'query-migrate-parameters'), await monitor(vm, 'query-migrate-capabilities')]
      .join()
      .match(/"downtime-limit":\d+|"state":true,"capability":"[^"]+"/g);
  const abort = async (vm: string, options: MigrateOptions): Promise<void> => {
    const before = await settings(vm);
    const ending = migrate('a', vm, options).catch((error: Error) => error);
    const isCopying = async () => {
      const own = (await lab.client('a').migrations()).find(({ guest }) => guest === vm);
      return own?.phase === 'precopy' && own.wireBytes > 0 && own;
    };
    const first = await Promise.race([until(isCopying, 'pages travel'), ending]);
    if (!('phase' in first)) assert.fail(`it ended before the abort: ${inspect(first)}`);
    const { migrationId } = first;
    await lab.client('a').cancel(migrationId);
    assert.match(String(await ending), /cancelled/);
    await until(async () => (await listed('b')) === '', 'the destination QEMU is gone');
    assert.match(await lab.host('a').virsh('domjobinfo', vm), /None/);
    assert.deepEqual(await settings(vm), before);
    await lab.countsOn('a', vm);
  };

  // A busy machine's link looks slow, and a compressed migration could end before its abort.
  await lab.client('a').setLinkMode('b', 'datacenter');
  await lab.launch('a', name === 'direct' ? { name, sharedRam: 'file' } : { name });
  // This comes before dwcp's own first command, whose taint would hide it.
  await monitor(name, 'query-status');
  await lab.client('a').adoptDomain({ name, sharedDisks: [] });
  await abort(name, { to: 'b', maxBandwidth: MIB / 16, hold: name === 'direct' });

  const receipt = await migrate('a', name, { to: 'b' });
  assert.deepEqual([receipt.memory, receipt.verified], [name, true]);
  if (name === 'stream') assert.match(receipt.warnings.join(), /qemu-monitor-command/);
  await lab.countsOn('b', name);
  await until(async () => !(await listed('a')).includes(name), 'a drops its copy');
  assert.match(await lab.host('b').virsh('dominfo', name), /Persistent: +yes/);

  await lab.host('b').virsh('suspend', name);
  const back = await migrate('b', name, { to: 'a' });
  assert.doesNotMatch(back.warnings.join(), /qemu-monitor-command/);
  assert.equal(await lab.host('a').virsh('domstate', name), 'paused');
  await lab.host('a').virsh('resume', name);
  await lab.countsOn('a', name);
  assert.deepEqual(lab.repeatedTicks(name), []);
  await until(async () => (await listed('b')) === '', 'b drops its copy');
  await lab.settled();
  await lab.dwcp('a', 'migrate', name, '--to', 'b', '--check');
  assert.equal(await listed('b'), '');
}
