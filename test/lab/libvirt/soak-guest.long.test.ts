/** The soak's guest, its logs and its judge together notice the faults that they are there for. */
import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import { test } from 'node:test';
import { imageOf } from '../../../bench/libvirt/cluster/domains.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { Guests } from '../../soak/hosts/guests.ts';
import { Verdict } from '../../soak/hosts/verdict.ts';
import { VMS, type Vm } from '../../soak/hosts/vms.ts';
import { until, untilEqual } from '../../util/until.ts';

test("the soak test's checker accepts a guest shutdown and a kill, and detects an outdated disk and a second running copy", async () => {
  await withLibvirtCluster({ hosts: ['a', 'b'], dwcp: 'none' }, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const vm: Vm = VMS.find(({ disk }) => disk?.on === 'local') ?? assert.fail();
    const [image, verdict] = [imageOf(vm), new Verdict()];
    const guests = new Guests(lab.hosts, verdict);
    const history = guests.of(vm);
    const start = async (): Promise<void> => {
      const { boots } = history;
      await a.virsh('start', vm.name);
      await until(() => history.boots > boots, 'the guest boots');
      const wanted = history.highestTick + 300;
      await until(() => history.highestTick > wanted, 'the guest has checked every block');
    };
    try {
      const xml = await lab.define('a', vm);
      await start();
      await a.virsh('shutdown', vm.name);
      await untilEqual(() => a.virsh('domstate', vm.name), 'shut off', 'the guest powers off');
      copyFileSync(a.file(image), a.file(`${image}.old`));
      await start();
      await a.virsh('destroy', vm.name);
      await start();
      assert.deepEqual(verdict.failed, []);

      await a.virsh('destroy', vm.name);
      copyFileSync(a.file(`${image}.old`), a.file(image));
      await start();
      assert.deepEqual(verdict.failed, ['no lost write']);

      copyFileSync(a.file(image), b.file(image));
      await b.virsh('create', xml);
      await until(() => verdict.failed.includes('no second copy'), 'the second copy is noticed');
    } finally {
      guests.close();
    }
  });
});
