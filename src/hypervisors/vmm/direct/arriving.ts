/**
 * The destination side of a migration in which dwcp copies the RAM itself (the "direct path"). It
 * writes the pages into the shared RAM of a QEMU that is still waiting for its device state.
 */
import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import { type DigestKey, PAGE_DIGEST_BYTES, type PageSet } from '../../../ports/memory.ts';
import type { PageReceiver } from '../../../ports/transport.ts';
import type { DestinationRam } from '../../../ports/vmm/ram.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { DwcpError } from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import {
  digestOfZeros,
  digestsIn,
  forEachDifferent,
  type LandedDigests,
  NEVER,
  withoutNever,
} from '../digests/landed-digests.ts';
import { PAGE_BYTES } from '../memory.ts';

export class ArrivingMemory {
  /** The RAM was untouched, so the source may skip the pages that its guest never touched. */
  readonly wasEmpty: boolean;
  readonly #ram: DestinationRam;
  readonly #digestKey: DigestKey;
  readonly #receiver: PageReceiver;
  /**
   * Digests of the pages that an interrupted attempt of this migration left in the RAM. Computed
   * when the source asks which pages are already here; null until then.
   */
  #before: BigUint64Array | null = null;
  /**
   * The never-touched pages (holes) of the RAM: `#firstHoles` before the transfer began,
   * `#lastHoles` after QEMU loaded the VM. Holes are never read, because that would allocate them.
   */
  readonly #firstHoles: PageSet;
  #lastHoles: PageSet | null = null;
  #isClosed = false;

  /** Takes ownership of the region, and closes it even if the constructor throws. */
  constructor(ram: DestinationRam, options: IncomingOptions) {
    const { link, transferId, epoch, digestKey, onFailure } = options;
    const { region } = ram;
    this.#ram = ram;
    this.#digestKey = digestKey;
    try {
      this.#firstHoles = ram.holes();
      this.wasEmpty = this.#firstHoles.size() === this.#firstHoles.pageCount;
      const transfer = { transferId: pagesTransferId(transferId), epoch, digestKey };
      this.#receiver = link.receivePages(
        { ...transfer, region, isZeroCopy: true, isEmpty: this.wasEmpty },
        (event) => {
          if (!this.#isClosed) onFailure(event.error);
        },
      );
    } catch (error) {
      region.close();
      throw error;
    }
  }

  /**
   * Hashes the pages left by an earlier attempt, so that the source can skip those that are equal.
   */
  hashReceived(firstPage: number, pageCount: number, key: Uint8Array): Uint8Array {
    const { host, region } = this.#ram;
    const holes = this.#firstHoles;
    this.#before ??= new BigUint64Array(region.sizeBytes / PAGE_BYTES);
    const digests = host.digestPages(region, firstPage, pageCount, holes, this.#digestKey);
    this.#before.set(digestsIn(digests), firstPage);
    return host.hashPages({ region, firstPage, key, holes }, pageCount);
  }

  /**
   * Revokes the source's write access. Throws if a RAM file lost pages, or if an RDMA device can
   * still write.
   */
  revoke(): void {
    if (this.#ram.region.isLost) {
      const what = 'a RAM file of the destination QEMU was truncated, or its file system is full';
      throw new DwcpError('ERR_DWCP_NO_ROOM', what, {
        hint: 'Free memory or huge pages on the destination, and migrate again.',
      });
    }
    if (this.#receiver.revoke()) return;
    throw new DwcpError(
      'ERR_DWCP_NATIVE',
      'the migration failed: the destination cannot revoke the RDMA access of the source to the memory of the VM, so the source host could still overwrite that memory after the VM resumes',
      {
        hint: 'Set link.transport to tcp, and check the kernel log (dmesg) for errors of the RDMA device.',
      },
    );
  }

  /**
   * Digests of the RAM itself, valid from when QEMU has loaded until the VM runs. Loading the
   * device state writes to RAM: KVM updates kvmclock's wall clock, and vmgenid its identifier. So
   * for a page that QEMU has touched, the digest of the received content is used. Every other page
   * is hashed as it is now, which also exposes a write by another process.
   */
  digests(firstPage: number, pageCount: number): Uint8Array {
    const { host, region, holes, isTouchedByQemu } = this.#ram;
    this.#lastHoles ??= holes();
    const found = host.digestPages(region, firstPage, pageCount, this.#lastHoles, this.#digestKey);
    const landed = this.#withEarlierPages(this.#receiver.digests(firstPage, pageCount), firstPage);
    const [judged, asLanded] = [digestsIn(found), digestsIn(landed)];
    forEachDifferent(found, landed, (at) => {
      if (isTouchedByQemu?.(firstPage + at)) judged[at] = asLanded[at] ?? NEVER;
    });
    return found;
  }

  /**
   * Takes a snapshot of the received pages' digests, for use after the VM runs and after `close`.
   * If they were lost with the link, the error is thrown only when the snapshot is read, because
   * the VM's resume must not fail for that.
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

  /**
   * Fills in the digests of pages that were never received: they are zeros in new RAM, or else
   * unchanged from an earlier attempt.
   */
  #withEarlierPages(landed: Uint8Array, firstPage: number): Uint8Array {
    const pageCount = landed.length / PAGE_DIGEST_BYTES;
    const earlier = this.wasEmpty
      ? new BigUint64Array(pageCount).fill(digestOfZeros(this.#digestKey))
      : (this.#before?.slice(firstPage, firstPage + pageCount) ?? new BigUint64Array(0));
    return withoutNever(landed, new Uint8Array(earlier.buffer));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#receiver.close();
    this.#ram.region.close();
  }
}
