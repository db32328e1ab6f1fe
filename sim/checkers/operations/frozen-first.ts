/**
 * Checks that the source QEMU is frozen before the log transfers its VM. A QEMU that is only paused
 * may resume by itself, which few seeds would catch directly. Post-copy is exempt, because its
 * source must keep serving pages.
 */
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { Site } from '../../operations/site/site.ts';

export function watchFreezes({ journal, world, copies }: Site): void {
  const judged = new Set<string>();
  journal.on('entry', (_, { vm, now }) => {
    if (now?.by.type !== 'migrated' || judged.has(now.by.migrationId)) return;
    const { migrationId, from } = now.by;
    judged.add(migrationId);
    const isLoose = copies
      .of(vm)
      .some(
        ({ process }) =>
          process instanceof SimQemu &&
          process.host === from &&
          !process.isFrozen &&
          !process.settings.has('postcopy-ram'),
      );
    if (!isLoose) return;
    world.violate('frozen-first', `${now.owner} owns ${vm}, whose QEMU on ${from} is not frozen`);
  });
}
