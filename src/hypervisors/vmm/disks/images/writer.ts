/** Writes the incoming blocks of one disk to its image, on native threads. */
import { randomBytes } from 'node:crypto';
import type { DiskContentIndex } from '../../../../native.ts';
import type { Digests } from '../../../../ports/memory.ts';
import type { PageReceiver } from '../../../../ports/transport.ts';
import type { DiskTransferOptions, DiskWriter } from '../../../../ports/vmm/disk-host.ts';
import { type CopiedDisk, DISK_SECRET_BYTES } from '../../../../ports/vmm/disk-parameters.ts';
import { totalPageCount } from '../../../../protocols/migration/digest-runs.ts';
import { blockCountOf } from '../../../../protocols/vmm/disks/copied-disks.ts';
import type { Completion, DwcpError } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import type { OpenImage } from './open-image.ts';
import { DiskSurveySender } from './survey.ts';

/** Longer than for shared disks, because a qcow2 copy is read through one thread of a QEMU. */
const REFERENCE_TIMEOUT_MS = 1_000;

export class ImageWriter implements DiskWriter {
  readonly backingFiles: readonly string[];
  readonly secret: string;
  readonly #hashSecret = randomBytes(DISK_SECRET_BYTES);
  readonly #openImage: OpenImage;
  readonly #pageCount: number;
  readonly #isServedByQemu: boolean;
  #transferOptions: DiskTransferOptions | null = null;
  #receiver: PageReceiver | null = null;
  #contentIndex: DiskContentIndex | null = null;
  #blockHashSender: DiskSurveySender | null = null;
  #flushedPages = 0;
  #closePromise: Promise<void> | null = null;

  constructor(opened: OpenImage, disk: CopiedDisk) {
    this.backingFiles = opened.backingFiles;
    this.secret = this.#hashSecret.toString('hex');
    this.#openImage = opened;
    this.#pageCount = blockCountOf(disk);
    this.#isServedByQemu = disk.format !== 'raw';
  }

  receive(lane: DiskTransferOptions, onFailure: (error: DwcpError) => void): void {
    const { link, transferId, epoch, digestKey } = lane;
    const { image } = this.#openImage;
    const transfer = { transferId, epoch, digestKey, region: image.writeRegion() };
    this.#transferOptions = lane;
    this.#receiver = link.receivePages(transfer, ({ error }) => onFailure(error));
    this.#contentIndex = image.createContentIndex(this.#hashSecret, REFERENCE_TIMEOUT_MS);
    link.shareDisk?.(lane.memoryTransfer, this.#contentIndex);
  }

  sendBlockHashes(shouldIncludeHashes: boolean, done: Completion<void>): void {
    completeFromPromise(async () => {
      this.#blockHashSender = new DiskSurveySender(
        this.#transferOptions as DiskTransferOptions,
        this.#pageCount,
      );
      await this.#blockHashSender.scanAndSendHashes(
        this.#openImage.image,
        shouldIncludeHashes ? this.#hashSecret : null,
      );
      await this.#blockHashSender.end();
    }, done);
  }

  flush(done: Completion<void>): void {
    completeFromPromise(async () => {
      const writtenPages = this.#receiver?.counters().writtenPages ?? 0;
      if (writtenPages === this.#flushedPages) return;
      this.#flushedPages = writtenPages;
      await this.#openImage.image.flush();
    }, done);
  }

  wouldHangOnClose(): boolean {
    return this.#isServedByQemu && this.#contentIndex?.isStuck() === true;
  }

  close(done: Completion<void>): void {
    completeFromPromise(() => (this.#closePromise ??= this.#close()), done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    completeFromPromise(async () => {
      const { image } = this.#openImage;
      const digests = await image.digests(firstPage, pageCount);
      if (firstPage + totalPageCount(digests) === this.#pageCount) await image.forgetDigests();
      return digests;
    }, done);
  }

  async #close(): Promise<void> {
    this.#blockHashSender?.close();
    this.#contentIndex?.close();
    this.#receiver?.close();
    await this.#openImage.close();
  }
}
