/** The shipped image records, on a simulated host. */
import { ImageRecords } from '../../../src/hypervisors/vmm/disks/images/records.ts';
import type { SimHost } from '../../world/host.ts';
import { dataDirOf } from '../record-files.ts';
import { storageOf } from './storage.ts';

export function imageRecordsOf(host: SimHost): ImageRecords {
  const storage = storageOf(host);
  return new ImageRecords(dataDirOf(host), {
    files: storage.records,
    identityOf: (file) => storage.find(file)?.identity ?? null,
    isDevice: () => false,
  });
}
