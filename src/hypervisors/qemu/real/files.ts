/**
 * The real implementation of `GuestFiles`: the sockets and saved settings in a VM's run directory.
 */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { GuestFiles, SavedSettings } from '../../../ports/qemu/guest.ts';
import { attempt } from '../../../util/steps.ts';
import { ifPresent, readRecordFile, writeRecordFile } from '../../record-file.ts';
import { dataDirectoryOf } from '../../vmm/run-directory.ts';
import { handOverImages } from '../disks/confined-images.ts';
import { writePidFile } from '../host-files/pid-file.ts';
import { settingsSchema } from '../launch/settings-schema.ts';
import { placeMonitors } from '../monitors.ts';
import { type QemuRecord, releaseRunDirectory } from '../run-directory.ts';
import { ownTpmState } from '../tpm/record.ts';

const SETTINGS_FILE = 'settings.json';

export function guestFiles(
  runDirectory: string,
  record: QemuRecord,
  { name, pid }: GuestReference,
): GuestFiles {
  return {
    streamSocket: (transferId) => {
      const path = join(runDirectory, `out-${transferId.toString(36)}`);
      // Remove a stale socket, left if an agent died before QEMU connected.
      rmSync(path, { force: true });
      return path;
    },
    savedSettings: () => savedSettings(runDirectory),
    saveSettings: (settings) => save(runDirectory, settings),
    forgetSettings: () => rmSync(join(runDirectory, SETTINGS_FILE), { force: true }),
    place: () => {
      const { monitors = [], pidFile } = record;
      placeMonitors(monitors, runDirectory);
      // The VM runs without these, so a failure must not fail its arrival.
      if (pidFile !== undefined) attempt(() => writePidFile(pidFile, pid));
      attempt(() => handOverImages(dataDirectoryOf(runDirectory), name, pid));
    },
    ownTpmState: () => ownTpmState(runDirectory, name),
    release: () => releaseRunDirectory(runDirectory),
  };
}

/**
 * Records that this QEMU's migration settings must be reset. Used for a QEMU that was managed by an
 * older dwcp release, which left migration capabilities switched on.
 */
export function markUnrestored(runDirectory: string): void {
  if (savedSettings(runDirectory) === null) save(runDirectory, 'unknown');
}

function savedSettings(runDirectory: string): SavedSettings | null {
  const path = join(runDirectory, SETTINGS_FILE);
  const read = readRecordFile(path, (text) => settingsSchema.parse(JSON.parse(text)));
  return read.type === 'unreadable' ? 'unknown' : ifPresent(read);
}

function save(runDirectory: string, saved: SavedSettings): void {
  writeRecordFile(join(runDirectory, SETTINGS_FILE), JSON.stringify(saved));
}
