/** What the gate checks on three stock hosts. The tests share one cluster, whose set-up is slow. */
import { after, before, type TestContext, test } from 'node:test';
import { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { failsOver, migratesTwice } from './example.ts';
import { followsVirsh } from './lifecycle.ts';
import { survivesAbortAndPause } from './migrate.ts';
import { refusesUnknownOverlay } from './monitor-snapshot.ts';

const lab = new LibvirtCluster({ nfs: false, hasDefaultElection: true });
before(() => lab.start());
after(() => lab.stop());

/** Runs a test on hosts without domains, and shows their journals if it fails. */
function testOnLab(
  name: string,
  body: (lab: LibvirtCluster, t: TestContext) => Promise<void>,
): void {
  test(name, async (t) => {
    await removeDomains();
    await body(lab, t).catch(async (error: unknown) => {
      console.error(await lab.journals());
      throw error;
    });
  });
}

async function removeDomains(): Promise<void> {
  for (const key of ['libvirt.adopt', 'storage.shared'])
    await lab.client('a').call('unsetSetting', { key });
  for (const host of lab.hosts) {
    for (const { name } of await lab.client(host.name).guests()) {
      await lab.client(host.name).releaseGuest(name);
      await host.virsh(`destroy ${name}; undefine ${name}`);
    }
  }
  await lab.settled();
}

testOnLab(
  'a stock domain migrates twice, and fails over within a minute, with no file edited',
  async (_, t) => {
    await migratesTwice(lab);
    await failsOver(lab, t);
  },
);
for (const dataPath of ['stream', 'direct'] as const) {
  testOnLab(`on the ${dataPath} path, a domain survives an abort, and stays paused if it was`, () =>
    survivesAbortAndPause(lab, dataPath),
  );
}
testOnLab('a domain does not migrate with an overlay that libvirt lacks', refusesUnknownOverlay);
// This comes last, because it leaves a host without power.
testOnLab('the cluster follows virsh, and libvirt starts no second copy', followsVirsh);
