/** The image records of a simulated host. */
import type {
  ImageRecord,
  ImageRecordStore,
  StoredRecord,
} from '../../../src/ports/vmm/disk-images.ts';
import type { SimHost } from '../../world/host.ts';
import { type HostStorage, storageOf } from './storage.ts';

export class SimImageRecords implements ImageRecordStore {
  readonly #directory: string;
  readonly #storage: HostStorage;
  readonly #beforeWrite: () => void;

  /** `beforeWrite` injects faults: it throws to simulate a full disk. */
  constructor(host: SimHost, beforeWrite: () => void = () => {}) {
    this.#directory = `/data/${host.name}/disks`;
    this.#storage = storageOf(host);
    this.#beforeWrite = beforeWrite;
  }

  directoryOf(vm: string): string {
    return `${this.#directory}/${vm}`;
  }

  createDirectory(): void {}

  of(vm: string): readonly StoredRecord[] {
    return this.all()
      .filter((record) => record.vm === vm)
      .sort((a, b) => b.epoch - a.epoch);
  }

  about(files: readonly string[], vm?: string): readonly StoredRecord[] {
    const identities = new Set(files.map((file) => this.#storage.find(file)?.identity));
    const records = vm === undefined ? this.all() : this.of(vm);
    return records.filter(({ identity }) => identity !== null && identities.has(identity));
  }

  write(record: ImageRecord): void {
    this.#beforeWrite();
    const { vm, disk, file } = record;
    const path = `${this.directoryOf(vm)}/${disk}${file.replaceAll('/', '-')}.json`;
    const identity = this.#storage.find(file)?.identity ?? null;
    this.remove(file);
    this.#storage.records.set(path, JSON.stringify({ ...record, path, identity }));
  }

  remove(file: string): void {
    for (const { path } of this.about([file])) this.#storage.records.delete(path);
  }

  all(): StoredRecord[] {
    return [...this.#storage.records.values()].map((text) => JSON.parse(text) as StoredRecord);
  }
}
