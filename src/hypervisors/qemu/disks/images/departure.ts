/** The images that a VM leaves behind at its source, from the fence on. Their QEMU is frozen, and has flushed them. */
import { statSync } from 'node:fs';
import { type CopiedDisk, isReadOnly } from '../disk-terms.ts';
import { type ImageUse, type OpenImage, openToRead } from './open-image.ts';
import { type ImageRecord, ImageRecords } from './records.ts';

type Move = Pick<ImageRecord, 'vm' | 'migrationId' | 'epoch'>;

export class Departure {
  readonly #host: ImageUse;
  readonly #move: Move;
  readonly #written: readonly CopiedDisk[];
  readonly #records: ImageRecords;
  readonly #opened = new Map<CopiedDisk, Promise<OpenImage>>();

  constructor(host: ImageUse, move: Move, disks: readonly CopiedDisk[]) {
    this.#host = host;
    this.#move = move;
    this.#written = disks.filter((disk) => !isReadOnly(disk));
    this.#records = new ImageRecords(host.dataDir);
  }

  /** Marks the images stale. The mark must be durable before the destination may commit. */
  note(): void {
    for (const { name, file, format, sizeBytes } of this.#written) {
      const image = { disk: name, file, format, sizeBytes, writtenMs: statSync(file).mtimeMs };
      this.#records.write({ ...this.#move, ...image, state: 'left' });
    }
  }

  /** Clears the stale mark, because the VM stays here. */
  revoke(): void {
    this.#records.settle(
      this.#move.vm,
      this.#written.map(({ file }) => file),
    );
  }

  /** The digests come from the image itself, so that they can reveal a block that was never sent. */
  async digests(disk: CopiedDisk, firstPage: number, pageCount: number): Promise<Uint8Array> {
    const opening = this.#opened.get(disk) ?? openToRead(this.#host, disk);
    this.#opened.set(disk, opening);
    const { image } = await opening;
    await image.scan(firstPage, pageCount);
    return image.digests(firstPage, pageCount);
  }

  /** Never rejects. */
  async close(): Promise<void> {
    const closing = [...this.#opened.values()].map(async (opening) => {
      const { image, close } = await opening;
      await close();
      image.forgetDigests();
    });
    this.#opened.clear();
    await Promise.allSettled(closing);
  }
}
