/**
 * Notices what a monitor changes while a migration runs, when the destination QEMU exists already.
 * The last look has to come after the VM is paused, so it takes as few queries as it can, and sends
 * them together.
 */
import { isDeepStrictEqual } from 'node:util';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { isDwcpName } from '../../../protocols/vmm/disks/bitmaps.ts';
import { spareOverlaysOf } from '../../../protocols/vmm/disks/late-snapshots.ts';
import { qomChildrenOf } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { driveName, type QmpBlockInfo, queryBlockDevices, queryBlockNodes } from './blocks.ts';
import { differsFromDefault } from './compare.ts';
import { readObjects } from './objects.ts';
import { readUserNetworks, type UserNetwork } from './port-forwards.ts';
import { driveIoSettings, isIoLimiterOrFilter, objectSettings } from './settings.ts';

type WatchedVmConfig = NonNullable<QemuLaunch['watched']>;

const USER_NETWORK_KEY = 'the user network';

export function readWatchedVmConfig(qmp: QmpClient): Promise<WatchedVmConfig> {
  return buildWatchedVmConfig(qmp, queryBlockDevices(qmp), readUserNetworks(qmp));
}

/**
 * The first change, as a phrase for an error. Null if there is none, or nothing was recorded.
 * `blocks` is a query that the caller has sent for its own needs.
 */
export async function describeChangeSince(
  before: WatchedVmConfig | undefined,
  qmp: QmpClient,
  blocks: Promise<readonly QmpBlockInfo[]>,
): Promise<string | null> {
  if (before === undefined) return null;
  // A new user network reaches the guest only through a new NIC, which counts as a change itself.
  const networks = USER_NETWORK_KEY in before ? readUserNetworks(qmp) : Promise.resolve([]);
  return describeFirstChange(before, await buildWatchedVmConfig(qmp, blocks, networks));
}

async function buildWatchedVmConfig(
  qmp: QmpClient,
  blocksQuery: Promise<readonly QmpBlockInfo[]>,
  networksQuery: Promise<readonly UserNetwork[]>,
): Promise<WatchedVmConfig> {
  const [blocks, nodes, networks, objects, chardevs] = await Promise.all([
    blocksQuery,
    queryBlockNodes(qmp),
    networksQuery,
    readObjects(qmp),
    qomChildrenOf(qmp, '/chardevs'),
  ]);
  const limitersAndFilters = objects.filter(isIoLimiterOrFilter);
  const settings = [...driveIoSettings(blocks), ...(await objectSettings(qmp, limitersAndFilters))];
  const bitmaps = blocks.flatMap((block) =>
    (block.inserted?.['dirty-bitmaps'] ?? []).flatMap(({ name }) =>
      name === undefined || isDwcpName(name) ? [] : [`bitmap ${name} of drive ${driveName(block)}`],
    ),
  );
  return Object.fromEntries([
    ...settings.filter(differsFromDefault).map(({ name, value }) => [name, value]),
    ...bitmaps.map((name) => [name, true]),
    ...spareOverlaysOf(nodes, blocks).map((file) => [`unused image ${file}`, true]),
    ...objects.map(({ id, type }) => [`object ${id}`, type]),
    ...chardevs.map(({ path, type }) => [`chardev ${path.split('/').at(-1)}`, type]),
    ...networks.map(() => [USER_NETWORK_KEY, true]),
    ...networks.flatMap(({ forwards }) => forwards.map((one) => [`port forward ${one}`, true])),
  ]);
}

function describeFirstChange(before: WatchedVmConfig, now: WatchedVmConfig): string | null {
  // QEMU drops a persistent bitmap at the switchover, once it has stored it in its image.
  const names = Object.keys({ ...before, ...now }).filter(
    (each) => each in now || !each.startsWith('bitmap '),
  );
  const name = names.find((each) => !isDeepStrictEqual(before[each], now[each]));
  if (name === undefined) return null;
  return `${name} was ${name in before ? (name in now ? 'changed' : 'removed') : 'added'}`;
}
