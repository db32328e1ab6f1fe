/** The libvirt lab's own guests, which count on their serial port and check their memory and disk. */
import { join } from 'node:path';
import { buildDomain, type DomainPlan, imageOf } from '../../libvirt/cluster/domains.ts';
import { SHARED } from '../../libvirt/cluster/host.ts';
import { tickObserver } from '../../migration/guest-observer.ts';
import { type Guest, saveOnce, serialFiles, uuidElement } from './saved-guest.ts';

const MIB = 2 ** 20;
const DISK = { on: 'shared', sizeBytes: 16 * MIB } as const;
export const WRITER_FILL_PERCENT = 80;

/** Little of its memory is in use, so it shows the fixed costs of a migration. */
export const SMALL_LINUX: Guest = countingGuest({
  name: 'small',
  system: 'linux',
  memoryBytes: 512 * MIB,
  fillPercent: 10,
  disk: DISK,
});

export function firmwareGuests(count: number): Guest[] {
  return Array.from({ length: count }, (_, at) =>
    countingGuest({ name: `firmware-${at + 1}`, memoryBytes: 64 * MIB, disk: DISK }),
  );
}

/** Linux with mostly random memory, which it keeps writing to. */
export function writerGuest(
  ram: 'private' | 'shared',
  memoryBytes: number,
  dirtyBytesPerSec: number,
): Guest {
  return countingGuest({
    name: `writer-${ram}-${memoryBytes / MIB}`,
    system: 'linux',
    memoryBytes,
    fillPercent: WRITER_FILL_PERCENT,
    dirtyBytesPerSec,
    more: `<cpu mode='maximum'/>`,
    ...(ram === 'shared' && { sharedRam: 'file' }),
  });
}

function countingGuest(plan: DomainPlan & { readonly memoryBytes: number }): Guest {
  const { name, memoryBytes } = plan;
  return async (site, onNote) => {
    const more = `${uuidElement(name)}${plan.more ?? ''}`;
    const xml = await buildDomain(site.source, SHARED, { ...plan, more });
    const image = plan.disk && imageOf(plan);
    const createObserver = () => tickObserver(serialFiles(site, name));
    const fill = async (boot: () => Promise<unknown>): Promise<void> => {
      await boot();
      const observer = createObserver();
      await observer.before().finally(observer.close);
    };
    const directory = await saveOnce(site, { name, xml, image, fill }, onNote);
    const dataPath = plan.sharedRam === undefined ? 'stream' : 'direct';
    const guest = { name, memoryBytes, xml, directory, dataPath, createObserver } as const;
    if (image === undefined) return guest;
    const renew = async (): Promise<void> => {
      await site.source.run('cp', '--remove-destination', join(directory, 'disk'), image);
    };
    return { ...guest, disk: { image, sizeBytes: DISK.sizeBytes, isLocal: false, renew } };
  };
}
