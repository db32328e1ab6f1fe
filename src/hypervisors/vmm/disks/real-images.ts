/** The disk rules on the real images of this host, for code that awaits. */
import type { ImageRecord, ImageStore } from '../../../ports/vmm/disk-images.ts';
import { checkImagesCurrent } from '../../../protocols/vmm/disks/records.ts';
import { toPromise } from '../../../util/promised.ts';
import { runStepsWithoutClock } from '../../../util/steps.ts';
import { type Decision, decide } from './decide.ts';
import { REAL_IMAGE_FILE_OPERATIONS, STRICT_IMAGE_FILE_OPERATIONS } from './images/files.ts';
import { ImageRecords } from './images/records.ts';

export function realImageStore(dataDir: string): ImageStore {
  return { files: REAL_IMAGE_FILE_OPERATIONS, records: new ImageRecords(dataDir) };
}

export function awaitDecision<T>(store: ImageStore, decision: Decision<T>): Promise<T> {
  return toPromise((done) => runStepsWithoutClock(decide(store, decision), done));
}

/** The check before a VM runs, for which an image that cannot be examined may be a stale one. */
export function refuseStaleImages(
  dataDir: string,
  files: readonly string[],
  states?: readonly ImageRecord['state'][],
): Promise<void> {
  const store = { files: STRICT_IMAGE_FILE_OPERATIONS, records: new ImageRecords(dataDir) };
  store.records.indexRecordsAddedByHand();
  return awaitDecision(store, ({ records }) => checkImagesCurrent(records, files, states));
}
