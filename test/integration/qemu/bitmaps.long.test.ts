/** A backup tool's dirty bitmaps and a disk's I/O limit arrive, and what stays behind is named. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { MIB, makeQcow2 } from '../../disks/images.ts';
import { clientOf, settled } from '../../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { OPERATORS_MONITOR, tell } from '../operator.ts';
import { COUNTER, GUEST, MACHINE, qemu, qemuDirectories } from './hosts.ts';

const PRIVATE = [...MACHINE, '-object', 'memory-backend-ram,id=mem0,size=64M', ...COUNTER];
const LIMITS = { bps: 0, bps_rd: 0, bps_wr: 0, iops: 5000, iops_rd: 0, iops_wr: 0 };

type Host = 'a' | 'b';
interface Inserted {
  readonly iops: number;
  readonly 'dirty-bitmaps'?: readonly { readonly name: string; readonly count: number }[];
}

let cluster: SeparateCluster;
before(async () => {
  cluster = await startSeparateCluster({ settings: { qemu, group: { electionMs: 1000 } } });
});
after(() => cluster.stop());

const client = (host: Host) => clientOf(cluster, host);
const ask = <T>(host: Host, command: string, args = {}): Promise<T> =>
  tell<T>(cluster.dataDirs[host === 'a' ? 0 : 1] ?? '', command, args);
const write = (host: Host, range: string): Promise<unknown> =>
  ask(host, 'human-monitor-command', { 'command-line': `qemu-io d0 "write ${range}"` });

/** `tell` takes the first monitor that it finds, so that of a QEMU that has ended must be gone. */
async function leaves(host: Host): Promise<void> {
  await settled(cluster);
  const index = host === 'a' ? 0 : 1;
  const guests = join(cluster.dataDirs[index] ?? '', 'qemu-guests');
  const hasMonitor = (directory: string): boolean => existsSync(join(guests, directory, 'op'));
  await until(() => !qemuDirectories(cluster, index).some(hasMonitor), `no VM is left on ${host}`);
}

/** The disk's limit, and the dirty bytes of each bitmap that is not dwcp's. */
async function diskAt(host: Host): Promise<Record<string, number | undefined>> {
  const [block] = await ask<readonly { inserted: Inserted }[]>(host, 'query-block');
  const bitmaps = block?.inserted['dirty-bitmaps']?.filter(({ name }) => !name.startsWith('dwcp-'));
  const counts = Object.fromEntries(bitmaps?.map(({ name, count }) => [name, count]) ?? []);
  return { iops: block?.inserted.iops, ...counts };
}

for (const memory of ['direct', 'stream'] as const) {
  for (const disk of ['shared', 'copied'] as const) {
    test(`the dirty bitmaps of a ${disk} disk survive a migration there and back on the ${memory} data path`, async () => {
      const vm = `${memory}-${disk}`;
      const file = join(disk === 'shared' ? cluster.shared : cluster.local, vm);
      // So large that its bitmaps would keep QEMU from ever switching over by itself.
      await makeQcow2(
        disk === 'shared' ? file : cluster.host('a').file(vm),
        disk === 'shared' ? 2 ** 36 : 16 * MIB,
      );
      const drive = ['-drive', `file=${file},format=qcow2,if=virtio,id=d0`];
      const args = [...(memory === 'direct' ? GUEST : PRIVATE), ...OPERATORS_MONITOR, ...drive];
      await leaves('a');
      await leaves('b');
      await client('a').startGuest('qemu', vm, {
        args,
        sharedDisks: disk === 'shared' ? [file] : [],
      });
      try {
        await ask('a', 'block-dirty-bitmap-add', { node: 'd0', name: 'stored', persistent: true });
        await ask('a', 'block-dirty-bitmap-add', { node: 'd0', name: 'passing' });
        await ask('a', 'block_set_io_throttle', { device: 'd0', ...LIMITS });
        await ask('a', 'object-add', { 'qom-type': 'secret', id: 'key', data: 'unused' });
        await write('a', '0 1M');
        const { warnings } = await client('a').checkMove(vm, { to: 'b', disks: 'copy' });
        assert.match(
          warnings.join('\n'),
          /^object key \(secret\) .* left behind\nthe VM has a monitor besides .*$/,
        );
        if (vm === 'stream-shared') {
          await settled(cluster);
          const plan = await client('a').proposePlan({ type: 'evacuate', subject: 'a' });
          assert.deepEqual(plan.moves[0]?.warnings, warnings);
        }
        const there = await client('a').migrate(
          vm,
          { to: 'b', disks: 'copy', verify: 'after' },
          () => {},
        );
        assert.deepEqual([there.memory, there.warnings], [memory, warnings]);
        assert.equal(there.verified, true, there.unverifiedReason ?? '');
        if (memory === 'stream') assert.ok(there.zeroPages > 0, 'dwcp sent the pages');
        await leaves('a');
        assert.deepEqual(await diskAt('b'), { iops: 5000, stored: MIB, passing: MIB });
        await write('b', '4M 1M');
        const back = await client('b').migrate(vm, { to: 'a', disks: 'copy' }, () => {});
        assert.deepEqual([back.verified, back.warnings], [true, warnings.slice(1)]);
        assert.deepEqual(await diskAt('a'), { iops: 5000, stored: 2 * MIB, passing: 2 * MIB });
      } finally {
        await settled(cluster);
        await client('a').stopVm(vm, true);
      }
    });
  }
}
