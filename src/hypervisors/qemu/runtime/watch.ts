/**
 * Notices what a monitor changes while a migration runs, when the destination QEMU exists already.
 * It is read again at the switchover, so it takes only a few quick queries.
 */
import { isDeepStrictEqual } from 'node:util';
import { isOurs } from '../../../protocols/qemu/disks/bitmaps.ts';
import { childrenOf } from '../inventory.ts';
import type { Qmp } from '../qmp.ts';
import { driveName, readBlocks } from './blocks.ts';
import { isSet } from './compare.ts';
import { readObjects } from './objects.ts';
import { readUserNetworks } from './port-forwards.ts';
import { isGuard, mediumSettings, objectSettings } from './settings.ts';

export type Watched = Readonly<Record<string, unknown>>;

export async function readWatched(qmp: Qmp): Promise<Watched> {
  const [blocks, objects, chardevs, networks] = await Promise.all([
    readBlocks(qmp),
    readObjects(qmp),
    childrenOf(qmp, '/chardevs'),
    readUserNetworks(qmp),
  ]);
  const guards = objects.filter(isGuard);
  const settings = [...mediumSettings(blocks), ...(await objectSettings(qmp, guards))];
  const bitmaps = blocks.flatMap((block) =>
    (block.inserted?.['dirty-bitmaps'] ?? []).flatMap(({ name }) =>
      name === undefined || isOurs(name) ? [] : [`bitmap ${name} of drive ${driveName(block)}`],
    ),
  );
  return Object.fromEntries([
    ...settings.filter(isSet).map(({ name, value }) => [name, value]),
    ...bitmaps.map((name) => [name, true]),
    ...objects.map(({ id, type }) => [`object ${id}`, type]),
    ...chardevs.map(({ path, type }) => [`chardev ${path.split('/').at(-1)}`, type]),
    ...networks.flatMap(({ forwards }) => forwards.map((one) => [`port forward ${one}`, true])),
  ]);
}

/** The first change, as a phrase for an error. Null if there is none, or nothing was recorded. */
export function changeBetween(before: Watched | undefined, now: Watched): string | null {
  if (before === undefined) return null;
  // QEMU drops a persistent bitmap at the switchover, once it has stored it in its image.
  const names = Object.keys({ ...before, ...now }).filter(
    (each) => each in now || !each.startsWith('bitmap '),
  );
  const name = names.find((each) => !isDeepStrictEqual(before[each], now[each]));
  if (name === undefined) return null;
  return `${name} was ${name in before ? (name in now ? 'changed' : 'removed') : 'added'}`;
}
