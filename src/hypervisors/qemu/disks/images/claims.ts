/** A move's claim on a target image. The claim lasts until the VM runs with the image or the move fails. */
import { appendFileSync, rmSync, statSync, truncateSync } from 'node:fs';
import { dirname } from 'node:path';
import { isReadOnly } from '../disk-terms.ts';
import { isDevice, syncPath } from './files.ts';
import type { Arrival, Target } from './targets.ts';

/** The record is durable before the first block changes: from then on the image is neither old nor new. */
export function claim(target: Target, arrival: Arrival): void {
  const { disk, file, holds } = target;
  if (holds === 'medium') return;
  if (holds !== 'zeros' || isDevice(file)) return noteArriving(target, arrival, 0);
  arrival.records.makeFolder(arrival.vm);
  appendFileSync(file, '', { mode: 0o600 });
  syncPath(dirname(file));
  noteArriving(target, arrival, 0);
  truncateSync(file, 0);
  if (disk.format === 'raw') truncateSync(file, disk.sizeBytes);
}

/** Undoes the claim of a move that failed before any block arrived. */
export function unclaim({ file, holds, record }: Target, { records }: Arrival): void {
  if (holds === 'medium') return;
  // The device may have a new header already, so its record has to stay.
  if (holds === 'zeros' && isDevice(file)) return;
  if (holds !== 'zeros' && record !== null) return records.write(record);
  records.remove(file);
  if (holds === 'zeros') rmSync(file, { force: true });
}

/** Keeps the partial image of a failed move, so that a retry sends only the missing blocks. */
export function keepForRetry(target: Target, arrival: Arrival): void {
  if (target.holds !== 'medium') noteArriving(target, arrival, statSync(target.file).mtimeMs);
}

function noteArriving(
  { disk, file }: Target,
  { records, ...move }: Arrival,
  writtenMs: number,
): void {
  const { name, format, sizeBytes } = disk;
  const image = { disk: name, file, format, sizeBytes, isReadOnly: isReadOnly(disk) };
  records.write({ ...move, ...image, state: 'arriving', writtenMs });
}
