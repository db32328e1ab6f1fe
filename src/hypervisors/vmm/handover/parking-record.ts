/**
 * The `ParkingRecord` of a real process. It is kept in memory, because a data disk that has stalled
 * is one reason why a host cannot renew its lease.
 */
import { join } from 'node:path';
import { z } from 'zod';
import type { ParkingProgress, ParkingRecord } from '../../../ports/storage-handover.ts';
import { attempt } from '../../../util/steps.ts';
import { readRecordFile } from '../../host/record-file.ts';
import { REAL_RECORD_FILES as files } from '../../host/records.ts';
import { MEMORY_DIRECTORY } from '../../host/short-path.ts';
import { isAlive, type ProcessIdentity } from '../../process/control.ts';

const DIRECTORY = join(MEMORY_DIRECTORY, 'parked');
/** A host parks all its VMs at once, and each look costs a read of `/proc` for every record. */
const CLEAN_UP_INTERVAL_MS = 60_000;
/** A record that cannot be read never makes a VM run, and proves no release. */
const UNKNOWN_PROGRESS: ParkingProgress = { wasRunning: false, isReleased: false };

const schema = z.object({
  wasRunning: z.boolean(),
  isReleased: z.boolean(),
  isRestored: z.boolean().optional(),
});

let nextCleanUpMs = 0;

export function parkingRecordOf({ pid, startTicks }: ProcessIdentity): ParkingRecord {
  const path = join(DIRECTORY, `${pid}-${startTicks}`);
  let lastWritten: ParkingProgress | null | undefined;
  return {
    read: () => (lastWritten === undefined ? readProgress(path) : lastWritten),
    write: (progress) => {
      lastWritten = progress;
      // Without the file, the next agent leaves the VM paused. That is better than a kill now.
      const isStored = progress !== null && attempt(() => store(path, progress)).ok;
      if (!isStored) attempt(() => files.remove(path));
    },
  };
}

function readProgress(path: string): ParkingProgress | null {
  const read = readRecordFile(files, path, (text) => schema.parse(JSON.parse(text)));
  if (read.type === 'absent') return null;
  return read.type === 'present' ? read.value : UNKNOWN_PROGRESS;
}

function store(path: string, progress: ParkingProgress): void {
  files.makeDirectory(DIRECTORY);
  if (performance.now() >= nextCleanUpMs) removeRecordsOfEndedProcesses();
  files.write(path, JSON.stringify(progress));
}

function removeRecordsOfEndedProcesses(): void {
  nextCleanUpMs = performance.now() + CLEAN_UP_INTERVAL_MS;
  for (const name of files.list(DIRECTORY)) {
    const [pid = 0, startTicks = 0] = name.split('-').map((text) => Number.parseInt(text, 10));
    if (!isAlive({ pid, startTicks })) files.remove(join(DIRECTORY, name));
  }
}
