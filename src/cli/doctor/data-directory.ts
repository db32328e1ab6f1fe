/** Checks the data directory, which holds an agent's durable records. */
import { dirname, resolve } from 'node:path';
import { formatBytes } from '../../util/units.ts';
import { type Finding, missingFinding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** The records are small, but logs and the output of crashed VMs use the same disk. */
const RECOMMENDED_FREE_BYTES = 2 ** 30;
/** TMPFS_MAGIC and RAMFS_MAGIC of linux/magic.h. */
const VOLATILE_FILE_SYSTEMS: ReadonlySet<number> = new Set([0x01021994, 0x858458f6]);

export function probeDataDirectory(host: DoctorHost, dataDir: string): Finding {
  const name = 'data directory';
  const existingPath = nearestExistingPath(host, resolve(dataDir));
  const value =
    existingPath === resolve(dataDir) ? existingPath : `${dataDir} (to be made in ${existingPath})`;
  const fileSystem = host.fileSystem(existingPath);
  if (fileSystem === null || host.access(existingPath) !== 'usable') {
    return missingFinding(
      name,
      `${value}: not writable by this user`,
      `install -d -m 700 -o "$USER" ${dataDir} (as root), or name another with --data-dir`,
    );
  }
  const freeSpaceText = `${value}: ${formatBytes(fileSystem.freeBytes)} free`;
  if (VOLATILE_FILE_SYSTEMS.has(fileSystem.type)) {
    return warningFinding(
      name,
      `${freeSpaceText}, in memory: a reboot would lose the record of who owns each VM`,
      'Set dataDir to a directory on a disk.',
    );
  }
  return fileSystem.freeBytes >= RECOMMENDED_FREE_BYTES
    ? okFinding(name, freeSpaceText)
    : warningFinding(
        name,
        freeSpaceText,
        `Free at least ${formatBytes(RECOMMENDED_FREE_BYTES)} there, or use another.`,
      );
}

function nearestExistingPath(host: DoctorHost, path: string): string {
  return host.fileSystem(path) !== null || dirname(path) === path
    ? path
    : nearestExistingPath(host, dirname(path));
}
