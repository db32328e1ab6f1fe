/** Backs up a host's data directory, and restores or empties it. VM images are not affected. */

import { storageOf } from '../../hypervisor/disk/storage.ts';
import { dataDirOf } from '../../hypervisor/record-files.ts';
import type { SimHost } from '../../world/world.ts';
import type { Backup, Site } from './site.ts';

const RESTART_US = 500_000;

export function backUp(host: SimHost): Backup {
  const files = Object.entries(host.disk.durableState());
  return {
    incarnation: host.incarnation,
    files: Object.fromEntries(files.map(([name, bytes]) => [name, bytes.slice()])),
    imageRecords: new Map(
      [...storageOf(host).records.texts].filter(([path]) => path.includes('/disks/')),
    ),
  };
}

/** Restarts the agent on `backup`, or on an empty directory. The host's VMs keep running. */
export function replaceDirectory(site: Site, host: SimHost, backup: Backup | null): void {
  const machine = site.machine(host);
  machine.stopAgent(RESTART_US);
  machine.hasLostRecords = true;
  machine.exit = null;
  host.disk.replace(backup?.files ?? {});
  const { records } = storageOf(host);
  for (const name of ['disks', 'domains']) records.removeBelow(`${dataDirOf(host)}/${name}`);
  for (const [path, record] of backup?.imageRecords ?? []) records.texts.set(path, record);
  for (const copy of site.copies.on(host)) copy.isForgotten = true;
  // An agent finds guests by their sockets, which a restore leaves in place and an emptied directory lacks.
  if (backup === null) {
    site.agents.guests(host).processes.clear();
    records.removeBelow(dataDirOf(host));
  }
  site.journal.record('directoryReplaced', host, { by: backup === null ? 'nothing' : 'backup' });
}
