/**
 * One run of `bench disk-migration`, as a process on the source host. Prints the measurements as
 * JSON.
 */
import { startDemoCluster } from '../../src/lab/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, onTwoHosts } from '../cluster.ts';
import { cached, cacheOf } from '../wan/migration-run.ts';
import {
  argumentsWith,
  type DiskMigration,
  type DiskPlan,
  MAX_DOWNTIME_MS,
  measure,
} from './guest.ts';
import { migrateWithMirror } from './mirror.ts';
import { WriteWatch } from './write-watch.ts';

/** Migrates the VM with empty content caches, and then migrates it back. */
async function migrateWithAgents(plan: DiskPlan): Promise<readonly DiskMigration[]> {
  const { guest, addresses, enter, image, isShared } = plan;
  const cluster = await startDemoCluster({
    settings: { qemu: guest.qemu, link: { mode: 'internet' } },
    settingsOf: cacheOf,
    ...onTwoHosts(addresses, enter.b),
  });
  const watch = new WriteWatch(cluster.dataDirs);
  const migrate = (from: string, to: string): Promise<DiskMigration> =>
    measure(plan, watch, async () => {
      const options = {
        to,
        disks: isShared ? 'auto' : 'copy',
        verify: 'after',
        maxDowntimeMs: MAX_DOWNTIME_MS,
      } as const;
      const { verified } = await clientOf(cluster, from).migrate('vm', options, () => {});
      assert(verified === true, 'every page and every block is equal');
    });
  try {
    await linked(cluster);
    await clientOf(cluster, 'a').startGuest('qemu', 'vm', {
      args: argumentsWith(plan, image),
      sharedDisks: isShared ? [image] : [],
    });
    const outwardMigration = await migrate('a', 'b');
    await cached(cluster, 'a');
    return [outwardMigration, await migrate('b', 'a')];
  } finally {
    watch.close();
    await cluster.stop();
  }
}

const plan = JSON.parse(process.argv[2] ?? '') as DiskPlan;
const migrations =
  plan.arm === 'ours' ? await migrateWithAgents(plan) : [await migrateWithMirror(plan)];
process.stdout.write(JSON.stringify(migrations));
