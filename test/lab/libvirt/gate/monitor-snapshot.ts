/** A snapshot on QEMU's monitor, of which libvirt knows nothing, loses no write in a migration. */
import assert from 'node:assert/strict';
import { imageOf } from '../../../../bench/libvirt/cluster/domains.ts';
import type { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../../util/until.ts';

const DISK_BLOCKS = 32;

export async function refusesUnknownOverlay(lab: LibvirtCluster): Promise<void> {
  const [a, client] = [lab.host('a'), lab.client('a')];
  const disk = { on: 'shared', workBytes: DISK_BLOCKS * 4096 } as const;
  const plan = { name: 'vm', disk, sharedRam: 'file' } as const;
  const image = imageOf(plan);
  const overlay = `${image}.top`;
  const monitor = async (execute: string, args = {}) => {
    const command = JSON.stringify({ execute, arguments: args });
    const answer = JSON.parse(await a.virsh('qemu-monitor-command', 'vm', command));
    return answer.return ?? assert.fail(JSON.stringify(answer));
  };
  await lab.launch('a', plan);
  const [{ inserted }] = await monitor('query-block');
  await client.adoptDomain({ name: 'vm', sharedDisks: [image] });
  await lab.settled();
  const { migrationId } = await client.hold('vm', { to: 'b', hold: true }, () => {});

  await a.sh(`touch ${overlay} && chown --reference=${image} ${overlay}`);
  await monitor('blockdev-snapshot-sync', {
    'node-name': inserted['node-name'],
    'snapshot-node-name': 'top',
    'snapshot-file': overlay,
  });
  const refusal = /QEMU writes disk "hda" to \S+\.top, but libvirt knows only its backing file/;
  await assert.rejects(
    client.cutover(migrationId, () => {}),
    refusal,
  );
  await lab.countsOn('a', 'vm');
  await until(async () => (await lab.host('b').virsh('list', '--name')) === '', 'b has no QEMU');
  await lab.settled();
  await assert.rejects(lab.dwcp('a', 'migrate', 'vm', '--to', 'b', '--check'), refusal);

  // The way out that the refusal names.
  await monitor('block-commit', { 'job-id': 'merge', device: 'top' });
  await until(async () => (await monitor('query-block-jobs'))[0].ready, 'the overlay is merged');
  await monitor('job-complete', { id: 'merge' });
  await until(async () => (await monitor('query-jobs')).length === 0, 'the job has ended');
  const { warnings } = await client.migrate('vm', { to: 'b' }, () => {});
  assert.match(warnings.join(), /virsh qemu-monitor-command/);
  await lab.countsOn('b', 'vm', 2 * DISK_BLOCKS);
}
