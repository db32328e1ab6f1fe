/** The shared RAM that `libvirt.sharedRam` gives: its space, its permissions and its removal. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, virtInstall } from '../../../bench/libvirt/cluster/virt-install.ts';
import type { MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import { until } from '../../util/until.ts';

const RAM = '/var/lib/libvirt/qemu/ram';
const VMS = ['one', 'two'];

test('unmodified domains get shared RAM when they migrate to a host that asks for it', async (t) => {
  const settings = { libvirt: { sharedRam: true } };
  await withLibvirtCluster({ hosts: ['a', 'b'], settings }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const image = (vm: string): string => `${lab.shared}/${vm}.qcow2`;
    const files = (host: string): Promise<string> =>
      lab.host(host).run('find', RAM, '-name', 'pc.ram', '-printf', '%u %m\n');
    const emptied = (host: string): Promise<unknown> =>
      until(async () => (await lab.host(host).run('ls', RAM)) === '', `${host} has no RAM file`);
    const migrate = async (
      from: string,
      vm: string,
      options: MigrateOptions,
    ): Promise<MigrationReceipt> => {
      const receipt = await lab.client(from).migrate(vm, options, () => {});
      assert.equal(receipt.verified, true);
      await keepsWriting(lab.host(options.to), image(vm));
      return receipt;
    };
    for (const vm of VMS) await virtInstall(a, vm, image(vm));
    await lab.dwcp('a', 'vm', 'adopt', '--libvirt', '--all', '--shared-disk', lab.shared);

    await t.test(
      'of two domains that arrive together, only the one that fits in the tmpfs gets shared RAM',
      async () => {
        await b.sh(`mount -o remount,size=200M ${RAM}`);
        const receipts = await Promise.all(VMS.map((vm) => migrate('a', vm, { to: 'b' })));
        const notes = receipts.flatMap((receipt) => receipt.notes).sort();
        assert.match(notes.join(), /gets no shared RAM.*tmpfs has.*gets shared RAM/);
        assert.equal(await files('b'), 'root 600');
        await assert.rejects(
          b.sh(`setpriv --reuid libvirt-qemu head -c 1 ${RAM}/*/pc.ram`),
          /denied/,
        );
      },
    );

    await t.test(
      'an evacuation gives domains shared RAM, and leaves no RAM file at the source',
      async () => {
        await lab.dwcp('b', 'evacuate', 'b');
        assert.equal(await files('a'), 'root 600\nroot 600');
        await emptied('b');
      },
    );

    await t.test(
      "a domain goes back to private RAM if the destination's tmpfs lacks space, as the dry run predicts",
      async () => {
        const { migrationId } = await lab.client('a').hold('one', { to: 'b' }, () => {});
        const check = await lab.client('a').checkMove('two', { to: 'b' });
        await assert.rejects(
          lab.client('a').checkMove('two', { to: 'b', hold: true }),
          /tmpfs has/,
        );
        const { memory, memoryReason, notes } = await migrate('a', 'two', { to: 'b' });
        assert.equal(memory, 'stream');
        assert.deepEqual(
          [check.memory, check.memoryReason, check.notes],
          [memory, memoryReason, notes],
        );
        await lab.client('a').cancel(migrationId);
        await emptied('b');
      },
    );

    await t.test('a domain migrated with --no-shared-ram gets no shared RAM', async () => {
      const result = await lab.dwcp('b', 'migrate', 'two', '--to', 'a', '--no-shared-ram');
      assert.match(result, /gets no shared RAM.*--no-shared-ram/);
      assert.equal(await files('a'), 'root 600');
    });

    await t.test(
      'the RAM file is readable only by root after a restore from managedsave, too',
      async () => {
        await a.virsh('managedsave', 'one');
        await emptied('a');
        await a.virsh('start', 'one');
        await until(async () => (await files('a')) === 'root 600', 'the new file is restricted');
        await keepsWriting(a, image('one'));
      },
    );

    await t.test(
      'the RAM file of a QEMU that is killed while libvirtd is down is removed',
      async () => {
        await a.killDaemon();
        await a.kill(/ -name guest=one,/);
        await a.startDaemon();
        await emptied('a');
      },
    );
  });
});
