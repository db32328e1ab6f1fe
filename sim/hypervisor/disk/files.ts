/** The `ImageFiles` port on a simulated host. There are no devices and no links, and space never runs out. */
import type { ImageFiles } from '../../../src/ports/vmm/disk-images.ts';
import { DwcpError, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimImage } from './image.ts';
import { type HostStorage, SHARED_VOLUME, storageOf } from './storage.ts';

const ENDLESS = Number.MAX_SAFE_INTEGER;

export function simImageFiles(guests: HostGuests): ImageFiles {
  const storage = storageOf(guests.host);
  const identityOf = (file: string): string | null => storage.find(file)?.identity ?? null;
  return {
    inspect: (file) => {
      const image = storage.find(file);
      if (image === null) return null;
      const sizeBytes = image.pageCount * PAGE_BYTES;
      return {
        isDevice: false,
        isBusy: image.users.size > 0 && !storage.attached.has(file),
        fileBytes: sizeBytes,
        usedBytes: sizeBytes,
        writtenMs: image.version,
        qcow2: image.format === 'qcow2' ? { sizeBytes, snapshots: 0 } : null,
      };
    },
    identityOf,
    identityOrRealPathOf: (file) => file,
    isDevice: () => false,
    writtenMs: (file) => existing(storage, file).version,
    inodeOf: identityOf,
    isOnNetworkStorage: (file) => file.startsWith(SHARED_VOLUME),
    whyCannotCreate: () => null,
    freeSpaceFor: () => ({ fileSystem: 0, directory: '/', freeBytes: ENDLESS, sizeBytes: ENDLESS }),
    sample: (files, done) =>
      guests.answer(done, () => {
        const images = files.flatMap((file) => storage.find(file) ?? []);
        return succeeded(new Map(images.map((image) => [image.path, fingerprintOfImage(image)])));
      }),
    create: (path, done) => {
      if (storage.find(path) === null) storage.create({ path, format: 'raw', pageCount: 0 });
      done(succeeded(undefined));
    },
    syncParentDirectory: (_, done) => storage.records.sync([], done),
    resize: (path, sizeBytes, done) => {
      storage.rewrite({ path, format: 'raw', pageCount: sizeBytes / PAGE_BYTES });
      done(succeeded(undefined));
    },
    empty: (path, done) => {
      storage.rewrite({ path, format: 'raw', pageCount: 0 });
      done(succeeded(undefined));
    },
    isFreeingSpaceFor: () => false,
    remove: (file) => storage.remove(file),
  };
}

export function existing(storage: HostStorage, file: string): SimImage {
  const image = storage.find(file);
  if (image === null) throw new DwcpError('ERR_DWCP_STORAGE', `${file}: no such file`);
  return image;
}

/** Covers only the size and the first block. Like the real sampling, it misses most differences. */
function fingerprintOfImage(image: SimImage): string {
  return `${image.pageCount} ${image.hashes(0, Math.min(1, image.pageCount)).join()}`;
}
