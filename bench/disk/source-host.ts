/**
 * One run of `bench disk-migration`, as a process on the source host. Prints the measurements as
 * JSON.
 */
import { startDemoCluster } from '../../src/lab/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked, onTwoHosts } from '../cluster.ts';
import { cached, cacheOf } from '../wan/migration-run.ts';
import { argumentsWith, type DiskMove, type DiskPlan, MAX_DOWNTIME_MS, measure } from './guest.ts';
import { moveByMirror } from './mirror.ts';
import { WriteWatch } from './write-watch.ts';

/** Migrates the VM with empty content caches, and then migrates it back. */
async function moveByAgents(plan: DiskPlan): Promise<readonly DiskMove[]> {
  const { guest, addresses, enter, image, isShared } = plan;
  const cluster = await startDemoCluster({
    settings: { qemu: guest.qemu, link: { mode: 'internet' } },
    settingsOf: cacheOf,
    ...onTwoHosts(addresses, enter.b),
  });
  const watch = new WriteWatch(cluster.dataDirs);
  const move = (from: string, to: string): Promise<DiskMove> =>
    measure(plan, watch, async () => {
      const wishes = {
        to,
        disks: isShared ? 'auto' : 'copy',
        verify: 'after',
        maxDowntimeMs: MAX_DOWNTIME_MS,
      } as const;
      const { verified } = await clientOf(cluster, from).migrate('vm', wishes, () => {});
      assert(verified === true, 'every page and every block is equal');
    });
  try {
    await linked(cluster);
    await clientOf(cluster, 'a').startGuest('qemu', 'vm', {
      args: argumentsWith(plan, image),
      sharedDisks: isShared ? [image] : [],
    });
    const there = await move('a', 'b');
    await cached(cluster, 'a');
    return [there, await move('b', 'a')];
  } finally {
    watch.close();
    await cluster.stop();
  }
}

const plan = JSON.parse(process.argv[2] ?? '') as DiskPlan;
const moves = plan.arm === 'ours' ? await moveByAgents(plan) : [await moveByMirror(plan)];
process.stdout.write(JSON.stringify(moves));
