/** The `ImageFiles` port on a simulated host. There are no devices and no links, and space never runs out. */

import type { ImageFiles } from '../../../src/ports/vmm/disk-images.ts';
import { type Completion, DwcpError, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { attempt } from '../../../src/util/steps.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimImage } from './image.ts';
import { type HostStorage, SHARED_VOLUME, storageOf } from './storage.ts';

const ENDLESS = Number.MAX_SAFE_INTEGER;

export function simImageFiles(guests: HostGuests): ImageFiles {
  const storage = storageOf(guests.host);
  const identityOf = (file: string): string | null => storage.find(file)?.identity ?? null;
  const answering =
    <T>(query: (file: string) => T) =>
    (file: string, done: Completion<T>): void =>
      storage.hangs.pass([file], done, () => guests.answer(done, () => attempt(() => query(file))));
  return {
    ask: {
      inspect: answering((file) => {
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
      }),
      identityOf: answering(identityOf),
      identityOrRealPathOf: answering((file) => file),
      fileBytes: answering((file) => (storage.find(file)?.pageCount ?? 0) * PAGE_BYTES),
      writtenMs: answering((file) => existing(storage, file).version),
      inodeOf: answering(identityOf),
      isOnNetworkStorage: answering((file) => file.startsWith(SHARED_VOLUME)),
      whyCannotCreate: (file, _isOperatorsPath, done) => answering(() => null)(file, done),
      freeSpaceFor: answering(() => ({
        fileSystem: 0,
        directory: '/',
        freeBytes: ENDLESS,
        sizeBytes: ENDLESS,
      })),
      isFreeingSpaceFor: answering(() => false),
    },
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
    empty: ({ file: path, identity }, done) => {
      if (identityOf(path) === identity) storage.rewrite({ path, format: 'raw', pageCount: 0 });
      done(succeeded(undefined));
    },
    remove: answering((file) => storage.remove(file)),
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
