/**
 * Sends a survey (the block hashes of the destination's image) or a cue (the source's signal that
 * it is ready for surveys) over a simulated link. One page is enough, because simulated disks are
 * small.
 */
import type { Closable, DiskTransferOptions } from '../../../src/ports/vmm/disk-host.ts';
import { type Completion, failed, succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimMemory, SimPageSet, SimRegion } from '../memory.ts';

/**
 * Added to the transfer id. Checkers identify transfers by id and epoch alone, so a survey needs a
 * different id from its disk's blocks.
 */
const SURVEY_TRANSFER = 2 ** 47;

export function sendSurvey(
  lane: DiskTransferOptions,
  hashes: Uint8Array,
  done: Completion<void>,
): Closable {
  const memory = new SimMemory(1);
  memory.bytes.set(hashes);
  let isAnswered = false;
  const sender = lane.link.sendPages(transferOf(lane, memory), (event) => {
    if (!isAnswered) done(event.type === 'failed' ? failed(event.error) : succeeded(undefined));
    isAnswered = true;
  });
  const pages = new SimPageSet(1);
  pages.addAll();
  sender.send(pages);
  return sender;
}

export function receiveSurvey(
  guests: HostGuests,
  lane: DiskTransferOptions,
  done: Completion<Uint8Array>,
): Closable {
  let isAnswered = false;
  const answer: Completion<Uint8Array> = (outcome) => {
    if (!isAnswered) guests.answer(done, () => outcome);
    isAnswered = true;
  };
  const memory = new WatchedPage((bytes) => answer(succeeded(bytes)));
  return lane.link.receivePages(transferOf(lane, memory), ({ error }) => answer(failed(error)));
}

function transferOf({ transferId, epoch, digestKey }: DiskTransferOptions, memory: SimMemory) {
  return {
    transferId: transferId + SURVEY_TRANSFER,
    epoch,
    digestKey,
    region: new SimRegion(memory),
  };
}

class WatchedPage extends SimMemory {
  readonly #onWritten: (bytes: Uint8Array) => void;

  constructor(onWritten: (bytes: Uint8Array) => void) {
    super(1);
    this.#onWritten = onWritten;
  }

  override writePage(page: number, bytes: Uint8Array | null): void {
    super.writePage(page, bytes);
    this.#onWritten(this.bytes);
  }
}
