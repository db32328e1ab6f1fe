/** Checks the data directory, which holds an agent's durable records. */
import { dirname, resolve } from 'node:path';
import { formatBytes } from '../../util/units.ts';
import { type Finding, missing, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** The records are small, but logs and the output of crashed VMs use the same disk. */
const FREE_WANTED_BYTES = 2 ** 30;
/** TMPFS_MAGIC and RAMFS_MAGIC of linux/magic.h. */
const VOLATILE_FILE_SYSTEMS: ReadonlySet<number> = new Set([0x01021994, 0x858458f6]);

export function probeDataDirectory(host: DoctorHost, dataDir: string): Finding {
  const name = 'data directory';
  const place = nearestExistingPath(host, resolve(dataDir));
  const value = place === resolve(dataDir) ? place : `${dataDir} (to be made in ${place})`;
  const system = host.fileSystem(place);
  if (system === null || host.access(place) !== 'usable') {
    return missing(
      name,
      `${value}: not writable by this user`,
      `install -d -m 700 -o "$USER" ${dataDir} (as root), or name another with --data-dir`,
    );
  }
  const free = `${value}: ${formatBytes(system.freeBytes)} free`;
  if (VOLATILE_FILE_SYSTEMS.has(system.type)) {
    return warning(
      name,
      `${free}, in memory: a reboot would lose the record of who owns each VM`,
      'Set dataDir to a directory on a disk.',
    );
  }
  return system.freeBytes >= FREE_WANTED_BYTES
    ? okFinding(name, free)
    : warning(name, free, `Free at least ${formatBytes(FREE_WANTED_BYTES)} there, or use another.`);
}

function nearestExistingPath(host: DoctorHost, path: string): string {
  return host.fileSystem(path) !== null || dirname(path) === path
    ? path
    : nearestExistingPath(host, dirname(path));
}
