/** The destination's end of a direct migration: pages land in the RAM of a QEMU that waits for its devices. */
import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import { type DigestKey, PAGE_DIGEST_BYTES, type PageSet } from '../../../ports/memory.ts';
import type { DestinationRam } from '../../../ports/qemu/launch.ts';
import type { PageReceiver } from '../../../ports/transport.ts';
import { pagesTransferId } from '../../../protocols/qemu/staging.ts';
import { DwcpError } from '../../../util/errors.ts';
import { attempt } from '../../steps.ts';
import { digestOfZeros, digestsIn, type LandedDigests, NEVER } from '../digests/landed-digests.ts';
import { PAGE_BYTES } from '../memory.ts';

export class ArrivingMemory {
  /** The RAM was untouched, so the source may skip the pages that its guest never touched. */
  readonly wasEmpty: boolean;
  readonly #ram: DestinationRam;
  readonly #digestKey: DigestKey;
  readonly #receiver: PageReceiver;
  /** Digests of the pages that an earlier attempt left. Null until the source asks for their hashes. */
  #before: BigUint64Array | null = null;
  /** The holes before anything landed, and after QEMU has loaded. A read of a hole would allocate its page. */
  readonly #firstHoles: PageSet;
  #lastHoles: PageSet | null = null;
  #isClosed = false;

  /** Closes the region in the end, also after a throw. */
  constructor(ram: DestinationRam, options: IncomingOptions) {
    const { link, transferId, epoch, digestKey, onFailure } = options;
    const { region } = ram;
    this.#ram = ram;
    this.#digestKey = digestKey;
    try {
      this.#firstHoles = ram.holes();
      this.wasEmpty = this.#firstHoles.size() === this.#firstHoles.pageCount;
      this.#receiver = link.receivePages(
        { transferId: pagesTransferId(transferId), epoch, digestKey, region, isZeroCopy: true },
        (event) => {
          if (!this.#isClosed) onFailure(event.error);
        },
      );
    } catch (error) {
      region.close();
      throw error;
    }
  }

  /** Hashes of pages that an earlier attempt left. The source leaves out those that are equal. */
  hashReceived(firstPage: number, pageCount: number, key: Uint8Array): Uint8Array {
    const { host, region } = this.#ram;
    const holes = this.#firstHoles;
    this.#before ??= new BigUint64Array(region.sizeBytes / PAGE_BYTES);
    const digests = host.digestPages(region, firstPage, pageCount, holes, this.#digestKey);
    this.#before.set(digestsIn(digests), firstPage);
    return host.hashPages({ region, firstPage, key, holes }, pageCount);
  }

  /** Ends the peer's writes. Throws when a RAM file lost pages, or when an RDMA device can still write. */
  revoke(): void {
    if (this.#ram.region.isLost) {
      const what = 'a RAM file of the incoming QEMU was truncated, or its file system is full';
      throw new DwcpError('ERR_DWCP_NO_ROOM', what, { hint: 'The guest goes on at its source.' });
    }
    if (this.#receiver.revoke()) return;
    throw new DwcpError('ERR_DWCP_NATIVE', 'an RDMA device keeps its key of the guest memory', {
      hint: 'Set link.transport to tcp, and see what the kernel says of the device.',
    });
  }

  /**
   * Digests of the RAM itself, valid once QEMU has loaded and until the guest runs. Loading the devices writes to RAM:
   * KVM renews the wall clock of kvmclock, and vmgenid its identifier. So a page that QEMU has touched counts as it
   * landed. Every other page counts as it is now, which also exposes a write by another process.
   */
  digests(firstPage: number, pageCount: number): Uint8Array {
    const { host, region, holes, isTouchedByQemu } = this.#ram;
    this.#lastHoles ??= holes();
    const found = host.digestPages(region, firstPage, pageCount, this.#lastHoles, this.#digestKey);
    const landed = this.#withEarlierPages(this.#receiver.digests(firstPage, pageCount), firstPage);
    const asLanded = digestsIn(landed);
    const judged = digestsIn(found).map((digest, at) =>
      digest !== asLanded[at] && isTouchedByQemu?.(firstPage + at)
        ? (asLanded[at] ?? NEVER)
        : digest,
    );
    return new Uint8Array(judged.buffer);
  }

  /**
   * A snapshot of the digests of landed pages, for use once the guest runs. The snapshot outlives `close`. A lost link
   * has taken the digests along, and only the snapshot's reader gets that error: the guest's arrival must not fail.
   */
  landedDigests(): LandedDigests {
    const landed = attempt(() =>
      this.#receiver.digests(0, this.#ram.region.sizeBytes / PAGE_BYTES),
    );
    return (firstPage, pageCount) => {
      if (!landed.ok) throw landed.error;
      const from = firstPage * PAGE_DIGEST_BYTES;
      const block = landed.value.subarray(from, from + pageCount * PAGE_DIGEST_BYTES);
      return this.#withEarlierPages(block, firstPage);
    };
  }

  /** A page that never landed is as it was before: zeros in new RAM, or what an earlier attempt left. */
  #withEarlierPages(landed: Uint8Array, firstPage: number): Uint8Array {
    const ofZeros = this.wasEmpty ? digestOfZeros(this.#digestKey) : null;
    const filled = digestsIn(landed).map((digest, at) =>
      digest === NEVER ? (ofZeros ?? this.#before?.[firstPage + at] ?? NEVER) : digest,
    );
    return new Uint8Array(filled.buffer);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#receiver.close();
    this.#ram.region.close();
  }
}
