/** Checks that no VM boots on a volume that a stray process writes to, once its host has reported it. */
import { type StrayWriter, storageOf } from '../../hypervisor/disk/storage.ts';
import type { Site } from '../../operations/site/site.ts';

export function watchStrayWriters(site: Site): void {
  const { journal, world, agents } = site;
  const reported = new WeakSet<StrayWriter>();
  const booting = new Set<string>();
  journal.on('strayReported', (_, { writer }) => void reported.add(writer));
  journal.on('booting', (host, { vm }) => void booting.add(`${host.name} ${vm}`));
  journal.on('copyStarted', (host, { copy: { process } }) => {
    if (!booting.delete(`${host.name} ${process.vm}`)) return;
    const claimedFrom = agents.node(host)?.ownership.history(process.vm)?.claimedFrom;
    for (const other of world.hosts) {
      if (site.machine(other).isIsolated || other.name === claimedFrom) continue;
      const images = [...storageOf(other).strayWriters].flatMap((writer) =>
        reported.has(writer) ? writer.images : [],
      );
      const image = process.block.images.find((each) => images.includes(each));
      if (image === undefined) continue;
      const what = `${process.vm} booted on ${host.name} while ${other.name} writes to ${image.path}`;
      world.violate('one-writer', what);
    }
  });
}
