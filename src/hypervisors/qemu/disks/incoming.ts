/** The destination's end of a VM that brings disks along. */
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { IncomingQemu } from '../../../ports/qemu/launch.ts';
import { type Stretch, stretchAt, stretchesOf } from '../../../protocols/migration/page-space.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import { readDrives } from '../inventory.ts';
import type { RealQemuProcess } from '../process.ts';
import { mayHaveHomeBitmap, recordSinceArrival } from './dirty-bitmaps.ts';
import type { DiskReceiver } from './disk-receiver.ts';
import { keepForRetry } from './images/claims.ts';
import type { Arrival } from './images/targets.ts';
import { laneOf } from './page-batches.ts';
import { SurveyReceiver } from './survey.ts';

export interface IncomingWithDisksParts {
  readonly memory: IncomingQemu;
  readonly receivers: readonly DiskReceiver[];
  readonly arrival: Arrival;
  readonly options: IncomingOptions;
}

export class IncomingWithDisks implements IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  readonly #parts: IncomingWithDisksParts;
  readonly #stretches: readonly Stretch[];
  readonly #cue: SurveyReceiver | null = null;
  /** The images are the VM's, or were given up: their records are not this move's to write any more. */
  #isDecided = false;

  constructor(parts: IncomingWithDisksParts) {
    const { memory, receivers, options } = parts;
    this.#parts = parts;
    this.endpoint = { ...memory.endpoint, disks: receivers.map(({ offer }) => offer) };
    this.#stretches = stretchesOf(options.description);
    if (!receivers.some(({ offer }) => offer.isSurveyed)) return;
    this.#cue = new SurveyReceiver(laneOf(options, receivers.length), 0);
    const cue = this.#cue.whole();
    for (const receiver of receivers) void receiver.survey(cue);
  }

  get reference(): GuestReference {
    return this.#parts.memory.reference;
  }

  /** The commit waits until the images are closed, because QEMU cannot stop dwcp's writes under a running guest. */
  loaded(done: Completion<void>): void {
    complete(async () => {
      const memory = promised<void>((loaded) => this.#parts.memory.loaded(loaded));
      await Promise.all([memory.then(() => this.#recordFromHere()), ...this.#close()]);
    }, done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const index = stretchAt(this.#stretches, firstPage);
    const receiver = this.#parts.receivers[index - 1];
    const stretch = this.#stretches[index];
    if (receiver === undefined || stretch === undefined) {
      return this.#parts.memory.digests(firstPage, pageCount, done);
    }
    complete(async () => {
      if (firstPage + pageCount <= stretch.endPage) {
        return receiver.digests(firstPage - stretch.firstPage, pageCount);
      }
      throw new DwcpError('ERR_DWCP_PROTOCOL', 'a block of digests for more than one disk');
    }, done);
  }

  resume(done: Completion<Guest>): void {
    this.#arrive((arrived) => this.#parts.memory.resume(arrived), done);
  }

  arriveHeld(done: Completion<Guest>): void {
    this.#arrive((arrived) => this.#parts.memory.arriveHeld(arrived), done);
  }

  detach(): void {
    void Promise.allSettled(this.#close());
    this.#parts.memory.detach();
  }

  discard(done: Completion<void>): void {
    const { memory, receivers, arrival } = this.#parts;
    const targets = this.#isDecided ? [] : receivers.map(({ target }) => target);
    this.#isDecided = true;
    complete(async () => {
      const closed = Promise.allSettled(this.#close());
      await promised<void>((gone) => memory.discard(gone));
      await closed;
      // A full disk takes no record, and the record of the claim serves as well.
      await Promise.allSettled(targets.map(async (target) => keepForRetry(target, arrival)));
    }, done);
  }

  /** The records say `here` before the guest writes: a later move may overwrite an image that is only arriving. */
  #arrive(take: (done: Completion<Guest>) => void, done: Completion<Guest>): void {
    const { receivers, arrival } = this.#parts;
    this.#isDecided = true;
    complete(async () => {
      arrival.records.settle(
        arrival.vm,
        receivers.map(({ target }) => target.file),
      );
      return promised(take);
    }, done);
  }

  /** The home bitmaps must start before the guest runs. A disk without a home bitmap is surveyed on its way back. */
  async #recordFromHere(): Promise<void> {
    const { memory, receivers, arrival } = this.#parts;
    const qmp = await (memory.process as RealQemuProcess).qmp();
    const media = (await readDrives(qmp, '/')).flatMap(({ medium }) => medium ?? []);
    for (const { target } of receivers) {
      const medium = media.find(({ file, isReadOnly }) => file === target.file && !isReadOnly);
      if (medium === undefined || !mayHaveHomeBitmap(medium)) continue;
      await recordSinceArrival(qmp, { ...medium, name: target.disk.name }, arrival.epoch).catch(
        () => {},
      );
    }
  }

  #close(): readonly Promise<void>[] {
    this.#cue?.close();
    return this.#parts.receivers.map((receiver) => receiver.close());
  }
}
