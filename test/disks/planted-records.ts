/** Plants faults in both ways of writing image records. */
import type { TestContext } from 'node:test';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import type { ImageRecord } from '../../src/ports/vmm/disk-images.ts';

/** The records for which `isLost` holds are reported as written, and are not. */
export function loseRecords(
  mock: TestContext['mock'],
  isLost: (record: ImageRecord) => boolean,
): void {
  const { write, writeAll } = ImageRecords.prototype;
  const writeKept: typeof write = function (this: ImageRecords, record) {
    if (!isLost(record)) write.call(this, record);
  };
  const writeAllKept: typeof writeAll = function (this: ImageRecords, records, done) {
    const kept = records.filter((record) => !isLost(record));
    return writeAll.call(this, kept, done);
  };
  mock.method(ImageRecords.prototype, 'write', writeKept);
  mock.method(ImageRecords.prototype, 'writeAll', writeAllKept);
}
