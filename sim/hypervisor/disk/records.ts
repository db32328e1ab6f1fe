/** The shipped image records, on a simulated host. */

import { RecordIndex } from '../../../src/hypervisors/vmm/disks/images/record-index.ts';
import { ImageRecords } from '../../../src/hypervisors/vmm/disks/images/records.ts';
import type { RecordedImages } from '../../../src/ports/vmm/disk-images.ts';
import type { SimHost } from '../../world/world.ts';
import { dataDirOf } from '../record-files.ts';
import { storageOf } from './storage.ts';

const indexes = new WeakMap<SimHost, { incarnation: number; index: RecordIndex }>();

/** What the files say now. */
export function imageRecordsOf(host: SimHost): RecordedImages {
  const index = new RecordIndex();
  const identityOf = (file: string): string | null => storageOf(host).find(file)?.identity ?? null;
  return withIndex(host, () => index).seenThrough({ identityOf });
}

/** The records as the running agent has them, with an index that ends with it. */
export function agentImageRecords(host: SimHost): ImageRecords {
  return withIndex(host, () => {
    const { incarnation } = host;
    const known = indexes.get(host);
    if (known?.incarnation === incarnation) return known.index;
    const index = new RecordIndex();
    indexes.set(host, { incarnation, index });
    return index;
  });
}

function withIndex(host: SimHost, indexOf: () => RecordIndex): ImageRecords {
  return new ImageRecords(dataDirOf(host), { files: storageOf(host).records, indexOf });
}
