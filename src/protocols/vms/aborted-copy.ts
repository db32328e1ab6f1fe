/**
 * A source marks its images as outdated before the commit, and takes that back when it resumes the
 * VM after an abort. If the VM dies in between, only the log can tell that it never left.
 */
import type { ImageRecord } from '../../ports/vmm/disk-images.ts';
import { RECOVERY_EPOCH_JUMP } from '../recovery/plan.ts';
import type { HostKnowledge } from './procedure.ts';

/** Whether `record` is the mark of a migration that can never commit. The log may lag. */
export function isMarkOfAbortedCopy(
  { vm, file, state, epoch, migrationId }: ImageRecord,
  { self, log }: Pick<HostKnowledge, 'self' | 'log'>,
): boolean {
  const [entry, history] = [log().get(vm), log().histories.get(vm)];
  const sourceEpoch = epoch - 1;
  if (state !== 'left' || history?.ranEpoch !== sourceEpoch) return false;
  // A commit sets this, and only the report of a later run clears it.
  if (history.unreportedOn !== null) return false;
  // A forced recovery may have lost the commit.
  if (history.lastEpoch >= sourceEpoch + RECOVERY_EPOCH_JUMP) return false;
  const hasMigrationEnded =
    entry?.epoch !== sourceEpoch ||
    (entry.migration === null && history.copyingMigration === migrationId);
  return (
    hasMigrationEnded && history.images.some((image) => image.file === file && image.host === self)
  );
}
