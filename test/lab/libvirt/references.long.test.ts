/** A domain whose memory also lies on its shared disk migrates with default options. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { imageOf } from '../../../bench/libvirt/cluster/domains.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';

const MIB = 2 ** 20;

test("the destination reads a domain's pages that match its shared disk from that disk, on both data paths", (t) =>
  withLibvirtCluster({ dwcp: 'checkout' }, async (lab) => {
    const disk = { on: 'shared', sizeBytes: 32 * MIB } as const;
    const plan = { name: 'vm', memoryBytes: 32 * MIB, fillPercent: 5, disk };
    await lab.launch('a', plan);
    await lab.countsOn('a', 'vm');
    // The guest uses the first halves of its memory and disk. The second halves get equal data.
    const a = lab.host('a');
    const place = await a.virsh('qemu-monitor-command', 'vm', '--hmp', `gpa2hva ${16 * MIB}`);
    const address = Number(/is (0x\w+)/.exec(place)?.[1]);
    const memory = `/proc/${(await a.run('cat', '/run/libvirt/qemu/vm.pid')).trim()}/mem`;
    const copy = (...args: readonly string[]) =>
      a.run('dd', 'bs=1M', 'count=16', 'iflag=fullblock', ...args);
    await copy('if=/dev/urandom', `of=${imageOf(plan)}`, 'seek=16', 'conv=notrunc,fsync');
    await copy(
      `if=${imageOf(plan)}`,
      'skip=16',
      `of=${memory}`,
      `seek=${address}`,
      'oflag=seek_bytes',
      'conv=notrunc',
    );
    await lab.client('a').adoptDomain({ name: 'vm', sharedDisks: [imageOf(plan)] });
    for (const [from, to, dataPath] of [
      ['a', 'b', 'stream'],
      ['b', 'a', 'direct'],
    ] as const) {
      await lab.settled();
      await lab.client(from).setLinkMode(to, 'internet');
      const options = {
        to,
        sharedRam: true,
        maxBandwidth: MIB,
        maxDowntimeMs: 5_000,
      };
      const receipt = await lab.client(from).migrate('vm', options, () => {});
      const { memory, verified, indexedBytes, referencedBytes, wireBytes } = receipt;
      t.diagnostic(JSON.stringify({ memory, indexedBytes, referencedBytes, wireBytes }));
      assert.deepEqual([memory, verified], [dataPath, true]);
      assert.ok(referencedBytes > 4 * MIB, JSON.stringify(receipt));
      await lab.countsOn(to, 'vm');
    }
  }));
