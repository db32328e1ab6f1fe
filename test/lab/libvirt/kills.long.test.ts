/** The faults of `npm run kills:libvirt` that come closest to a second copy or a lost write. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LOCAL_IMAGES } from '../../../bench/libvirt/cluster/host.ts';
import { DOMAINS, withCampaign } from './kills/campaign.ts';
import type { Fault } from './kills/faults.ts';

const [STREAM, DIRECT] = DOMAINS;
const atSource = (part: 'agent' | 'libvirtd', step: string): Fault => {
  return { victim: { side: 'source', part }, failPointSide: 'source', step, delayMs: 0 };
};

test('domains migrate with their disks while agents and libvirtd are killed', async (t) => {
  await withCampaign(async (campaign) => {
    const { lab } = campaign;
    await t.test(
      'a domain runs on exactly one host, with all its writes, if the source agent dies before the freeze',
      async () => {
        // The restarted agent goes on with the migration, unless the destination has given up.
        await campaign.strike(STREAM, atSource('agent', 'after stopAndCopy'));
      },
    );

    await t.test(
      'a source domain that is frozen for switchover does not resume when its libvirtd restarts',
      async () => {
        const { result } = await campaign.strike(DIRECT, atSource('libvirtd', 'after put fence'));
        assert.equal(result, 'moved');
      },
    );

    await t.test('an overlay migrates to another path, without its backing file', async () => {
      const plan = { ...STREAM, name: 'overlay' };
      const [a, b] = [lab.host('a'), lab.host('b')];
      const target = `${LOCAL_IMAGES}/elsewhere.qcow2`;
      await campaign.adopt(plan);
      await a.virsh('snapshot-create-as', plan.name, 'top', '--disk-only', '--no-metadata');
      await assert.rejects(
        lab.client('a').migrate(plan.name, { to: 'b' }, () => {}),
        /not set to be copied/,
      );
      const options = { to: 'b', diskChoices: { hda: target } };
      assert.ok((await lab.client('a').migrate(plan.name, options, () => {})).verified);
      await lab.countsOn('b', plan.name, 20);
      for (const flags of [[], ['--inactive']]) {
        const files = (await b.virsh('dumpxml', plan.name, ...flags)).match(
          /(?<=source file=')[^']+/g,
        );
        assert.deepEqual(files, [target]);
      }
    });

    await t.test('an overlay stays one on a base that only its header names', async () => {
      const plan = { ...STREAM, name: 'clone' };
      const [a, b] = [lab.host('a'), lab.host('b')];
      const [base, image] = [`${lab.shared}/template.raw`, `${LOCAL_IMAGES}/clone-data.qcow2`];
      await campaign.adopt(plan);
      await a.sh(
        `head -c 32M /dev/urandom > ${base}; qemu-img create -f qcow2 -F raw -b ${base} ${image}`,
      );
      await a.virsh('attach-disk', plan.name, image, 'vdz', '--subdriver', 'qcow2', '--persistent');
      const options = { to: 'b', disks: 'copy' } as const;
      const { disks, verified } = await lab.client('a').migrate(plan.name, options, () => {});
      assert.ok(verified);
      assert.ok((disks.find(({ name }) => name === 'vdz')?.wireBytes ?? Infinity) < 2 ** 20);
      const info = JSON.parse(await b.sh(`qemu-img info -U --output json ${image}`));
      assert.equal(info['backing-filename'], base);
    });
  });
});
