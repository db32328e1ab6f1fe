/** Release 35eca741 digests pages by CRC. Its VMs migrate to this checkout and back, on each data path. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { MigrationReceipt } from '../../src/api.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { countsOn, NOISY, qemu } from '../integration/qemu/counter.ts';
import { Group, HOSTS, type Host } from './group.ts';
import { releaseProgram } from './release.ts';

const OLD = 'host-a';
const NEW = 'host-b';

const PRIVATE = NOISY.map((arg) =>
  arg.replace(/^memory-backend-memfd(.*),share=on$/, 'memory-backend-ram$1'),
);

for (const { vm, args, hasDisk, there, back } of [
  { vm: 'shared RAM', args: NOISY, hasDisk: false, there: 'direct', back: 'direct' },
  // As a source, the older release sends the memory of a VM with a disk in QEMU's stream.
  { vm: 'shared RAM and a disk', args: NOISY, hasDisk: true, there: 'stream', back: 'direct' },
  { vm: 'private RAM and a disk', args: PRIVATE, hasDisk: true, there: 'stream', back: 'stream' },
]) {
  test(`a VM with ${vm} migrates from release 35eca741 and back, and is verified by CRC-32C`, async (context) => {
    const program = releaseProgram('35eca741');
    if (typeof program !== 'string') return context.skip(program.whyNot);
    // In internet mode the link encodes pages, so they are sent as deltas and copies, and staged if
    // the destination supports it.
    const group = await Group.onSaved('group.tar.gz', { qemu, link: { mode: 'internet' } });
    const watch = new TickWatch(HOSTS.map((host) => join(group.directory, 'data', host)));
    context.after(() => {
      watch.close();
      return group.close();
    });
    await Promise.all(HOSTS.map((host) => group.start(host, host === NEW ? undefined : program)));
    await group.gathered();
    const image = join(group.directory, 'disk.raw');
    writeFileSync(image, randomBytes(2 ** 18));
    const drive = hasDisk ? ['-drive', `id=vda,if=virtio,format=raw,file=${image}`] : [];
    await group.startGuest(OLD, 'qemu', 'counter', { args: [...args, ...drive] });
    await watch.ready();

    const migrate = async (from: Host, to: Host, memory: string): Promise<void> => {
      const options = ['--max-downtime', '5000', '--disks', 'copy', '--verify', 'after'];
      // The older release cannot hold a migration, but it can be the destination of a held one.
      if (from === NEW && vm === 'shared RAM') options.push('--cutover-at', '5s');
      const { status, stderr, documents } = await group.ask(
        from,
        'migrate',
        'counter',
        '--to',
        to,
        ...options,
      );
      assert.equal(status, 0, stderr);
      const { receipt } = documents.at(-1) as { readonly receipt: MigrationReceipt };
      assert.deepEqual(
        [receipt.memory, receipt.verified, receipt.comparison],
        [memory, true, 'crc32c'],
      );
      assert.equal(typeof receipt.cutoverMs === 'number', options.includes('--cutover-at'));
      await countsOn(watch, 10);
    };
    await migrate(OLD, NEW, there);
    await migrate(NEW, OLD, back);
  });
}
