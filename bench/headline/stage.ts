/** What the runs of dwcp and of virsh share: guests that start as they were saved, and their checks. */
import type { MigrationReceipt } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import type { LabHost } from '../libvirt/cluster/host.ts';
import type { GuestObserver } from '../migration/guest-observer.ts';
import { withoutPoolGrowth } from '../migration/warm-memory.ts';
import { sum } from '../statistics.ts';
import { clearSerialFiles, remove, restore, type SavedGuest } from './guests/saved-guest.ts';
import type { Link } from './links.ts';
import type { Measurement } from './measurement.ts';
import { withRemoteImages } from './remote-storage.ts';
import type { Site } from './site.ts';

export interface Stage {
  readonly site: Site;
  readonly link: Link;
  readonly guests: readonly SavedGuest[];
}

export interface Run extends Measurement {
  /** Of all guests together. */
  readonly memoryBytes: number;
  /** The longest of any guest. */
  readonly downtimeMs: number;
  /** Of all guests together. Null if they do not count their work. */
  readonly workLostMs: number | null;
  /** One for each guest, and none with virsh. */
  readonly receipts: readonly MigrationReceipt[];
}

export interface ObservedRun extends Omit<Run, 'receipts'> {
  /** The first sign that a guest is damaged, or null. */
  readonly fault: string | null;
}

/** Runs `work` while the guests run on the source, and removes them afterwards. */
export async function withGuests<T>(stage: Stage, work: () => Promise<T>): Promise<T> {
  const { site, link, guests } = stage;
  for (const { name, disk } of guests) {
    await disk?.renew();
    clearSerialFiles(site, name);
  }
  const restoreAndWork = async (): Promise<T> => {
    try {
      for (const guest of guests) await restore(site, guest);
      return await work();
    } finally {
      for (const guest of guests) await remove(site, guest);
    }
  };
  if (!link.carriesStorage) return await restoreAndWork();
  const images = guests.flatMap(({ disk }) => disk?.image ?? []);
  const clients = [site.source, site.destination];
  return await withRemoteImages(site.third, clients, images, restoreAndWork);
}

/** Watches the guests during `migrate`, which must bring each to a destination, or resolve with null. */
export async function observe(
  { site, guests }: Stage,
  destinations: readonly LabHost[],
  migrate: () => Promise<Measurement | null>,
): Promise<ObservedRun | null> {
  const observers: GuestObserver[] = guests.map((guest) => guest.createObserver());
  try {
    await Promise.all(observers.map((observer) => observer.before()));
    const measurement = await withoutPoolGrowth(migrate);
    if (measurement === null) return null;
    const seen = await Promise.all(observers.map((observer) => observer.after()));
    for (const { name } of guests)
      assert(destinations.includes(site.hostOf(name)), `${name} runs at a destination`);
    const lostMs = seen.flatMap(({ work }) => work?.lostMs ?? []);
    return {
      ...measurement,
      memoryBytes: sum(guests.map(({ memoryBytes }) => memoryBytes)),
      downtimeMs: Math.max(...seen.map(({ downtimeMs }) => downtimeMs)),
      workLostMs: lostMs.length === 0 ? null : sum(lostMs),
      fault: seen.find(({ fault }) => fault !== null)?.fault ?? null,
    };
  } finally {
    for (const observer of observers) observer.close();
  }
}
