/** The real implementation of `LeftoverStore`, for every kind of VM. */

import { LEFTOVERS_MAX, type LeftoverFile, type LeftoverStore } from '../../../ports/leftovers.ts';
import type { StoredImageRecord } from '../../../ports/vmm/disk-images.ts';
import type { DomainFile } from '../../../ports/volumes.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { LeftState } from '../../libvirt/real/left-state.ts';
import { fileIdentityOf, inspectImage, isNetworkFileSystem } from '../../storage/image-files.ts';
import { storage } from '../../storage/storage.ts';
import { readBackingChain } from '../../vmm/allowed-paths.ts';
import { deletePartialImages } from '../../vmm/disks/image-changes.ts';
import { ImageRecords } from '../../vmm/disks/images/records.ts';
import { realImageStore } from '../../vmm/disks/real-images.ts';

type ListDomainFiles = () => Promise<readonly DomainFile[]>;

const CHANGED = 'it has changed since the VM left';

export function realLeftoverStore(
  dataDir: string,
  listDomainFiles: ListDomainFiles,
): LeftoverStore {
  const leftovers = new RealLeftovers(dataDir, listDomainFiles);
  return {
    vms: () => new ImageRecords(dataDir).vms(),
    list: (vms, done) => completeFromPromise(() => leftovers.list(vms), done),
    delete: (leftover, mayDelete, done) =>
      completeFromPromise(() => leftovers.delete(leftover, mayDelete), done),
  };
}

class RealLeftovers {
  readonly #store: ReturnType<typeof realImageStore>;
  readonly #state: LeftState;
  readonly #listDomainFiles: ListDomainFiles;

  constructor(dataDir: string, listDomainFiles: ListDomainFiles) {
    this.#store = realImageStore(dataDir);
    this.#state = new LeftState(this.#store.records);
    this.#listDomainFiles = listDomainFiles;
  }

  async list(vms: readonly string[]): Promise<readonly LeftoverFile[]> {
    const found: LeftoverFile[] = [];
    for (const vm of vms) {
      if (found.length > LEFTOVERS_MAX) break;
      found.push(...(await this.#filesOf(vm)));
    }
    if (found.length === 0) return [];
    const used = new Set((await this.#listDomainFiles()).map(({ file }) => file));
    return found.filter(({ file }) => !used.has(file));
  }

  async delete({ vm, file, kind }: LeftoverFile, mayDelete: () => boolean): Promise<string> {
    const identity = await fileIdentityOf(file);
    const user = await this.#domainThatReads(identity);
    if (user !== null) return `"${user}" uses it`;
    const now = (await this.#filesOf(vm)).find((each) => each.file === file);
    if (now?.keptBecause !== '') return now?.keptBecause ?? CHANGED;
    if (!mayDelete()) return 'the VM is coming back';
    if (kind === 'state') await storage.remove(file);
    else await toPromise((done) => deletePartialImages(this.#store, [{ file, identity }], done));
    return (await storage.statIfPresent(file)) === null ? '' : CHANGED;
  }

  async #filesOf(vm: string): Promise<readonly LeftoverFile[]> {
    const files: LeftoverFile[] = [];
    for (const record of this.#store.records.of(vm))
      if (record.state !== 'here') files.push(...(await describeImage(record)));
    for (const file of await this.#state.unchangedFilesOf(vm)) {
      // Other hosts may see it, so it may be the state that the VM still uses.
      if (isNetworkFileSystem(await storage.statfs(file))) continue;
      const { size: sizeBytes } = await storage.stat(file);
      files.push({ vm, file, kind: 'state', sizeBytes, keptBecause: '' });
    }
    return files;
  }

  /** Also by another path, or as a backing file that only an image's header names. */
  async #domainThatReads(identity: string | null): Promise<string | null> {
    for (const { vm, file, format } of await this.#listDomainFiles()) {
      for (const each of format === 'raw' ? [file] : await readBackingChain(file))
        if (identity !== null && (await fileIdentityOf(each)) === identity) return vm;
    }
    return null;
  }
}

async function describeImage(record: StoredImageRecord): Promise<readonly LeftoverFile[]> {
  const { vm, file, state, identity } = record;
  const image = await inspectImage(file);
  if (image === null || (identity !== null && identity !== (await fileIdentityOf(file)))) return [];
  const kind = state === 'left' ? 'disk' : 'partialDisk';
  const sizeBytes = image.isDevice ? image.fileBytes : image.usedBytes;
  const kept = (keptBecause: string): readonly LeftoverFile[] => [
    { vm, file, kind, sizeBytes, keptBecause },
  ];
  if (image.isDevice) return kept('it is a block device');
  if (image.isBusy) return kept('a process uses it');
  if (record.writtenMs !== 0 && record.writtenMs !== image.writtenMs) return kept(CHANGED);
  return kept((await storage.stat(file)).nlink > 1 ? 'it has a second name' : '');
}
