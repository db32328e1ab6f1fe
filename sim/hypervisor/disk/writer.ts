/** Writes the incoming blocks of one disk to a simulated image. */

import { type DigestKey, type Digests, PAGE_DIGEST_BYTES } from '../../../src/ports/memory.ts';
import type {
  Closable,
  DiskTransferOptions,
  DiskWriter,
} from '../../../src/ports/vmm/disk-host.ts';
import { DISK_SECRET_BYTES } from '../../../src/ports/vmm/disk-parameters.ts';
import { perPageDigestRun } from '../../../src/protocols/migration/digest-runs.ts';
import {
  type Completion,
  type DwcpError,
  type Outcome,
  succeeded,
} from '../../../src/util/errors.ts';
import { attempt } from '../../../src/util/steps.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimRegion } from '../memory.ts';
import type { SimImage } from './image.ts';
import { sendSurvey } from './surveys.ts';

/** Long enough that the source can freeze the VM before the flush ends. */
const FLUSH_US = [200, 40_000] as const;
/** Long enough that the migration can commit and resume the VM before the flush ends. */
const SLOW_FLUSH_US = [40_000, 600_000] as const;

export class SimDiskWriter implements DiskWriter {
  readonly backingFiles: readonly string[];
  readonly secret: string = '5e'.repeat(DISK_SECRET_BYTES);
  readonly #guests: HostGuests;
  readonly #image: SimImage;
  readonly #digestKey: DigestKey;
  readonly #transfers: Closable[] = [];
  #lane: DiskTransferOptions | null = null;
  /** The block digests, computed when the image is closed. */
  #digests: Uint8Array | null = null;

  constructor(guests: HostGuests, image: SimImage, digestKey: DigestKey) {
    this.backingFiles = image.chain.slice(1).map(({ path }) => path);
    this.#guests = guests;
    this.#image = image;
    this.#digestKey = digestKey;
    image.writer = guests.host.name;
  }

  receive(lane: DiskTransferOptions, onFailure: (error: DwcpError) => void): void {
    const { link, transferId, epoch, digestKey } = lane;
    const transfer = { transferId, epoch, digestKey, region: new SimRegion(this.#image) };
    this.#lane = lane;
    this.#transfers.push(link.receivePages(transfer, ({ error }) => onFailure(error)));
  }

  sendBlockHashes(hasHashes: boolean, done: Completion<void>): void {
    const { world } = this.#guests.host;
    world.sometimes(
      hasHashes ? 'a target was surveyed' : 'a VM returned to the image that it left',
    );
    const hashes = this.#image.hashes(0, hasHashes ? this.#image.pageCount : 0);
    const sent = attempt(() =>
      this.#transfers.push(sendSurvey(this.#lane as DiskTransferOptions, hashes, done)),
    );
    if (!sent.ok) this.#guests.answer(done, () => sent);
  }

  flush(done: Completion<void>): void {
    const isSlow = this.#guests.host.world.buggify('an image is flushed slowly');
    const flush = (): Outcome<void> => succeeded(this.#image.flush());
    this.#guests.answer(done, flush, isSlow ? SLOW_FLUSH_US : FLUSH_US);
  }

  /** The simulated link never sends references, which are the only reads of the image. */
  wouldHangOnClose(): boolean {
    return false;
  }

  close(done: Completion<void>): void {
    for (const transfer of this.#transfers.splice(0)) transfer.close();
    if (this.#digests !== null) return this.#guests.answer(done, () => succeeded(undefined));
    this.#digests = this.#image.digests(0, this.#image.pageCount, this.#digestKey);
    this.flush((flushed) => {
      this.#image.writer = null;
      done(flushed);
    });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const all = this.#digests ?? this.#image.digests(0, this.#image.pageCount, this.#digestKey);
    const at = firstPage * PAGE_DIGEST_BYTES;
    const run = perPageDigestRun(all.slice(at, at + pageCount * PAGE_DIGEST_BYTES));
    this.#guests.answer(done, () => succeeded([run]));
  }
}
