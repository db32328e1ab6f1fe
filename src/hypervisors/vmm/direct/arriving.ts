/**
 * The destination side of a migration in which dwcp copies the RAM itself (the "direct path"). It
 * writes the pages into the shared RAM of a waiting QEMU or memory guest, and reads them back.
 */

import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import {
  type DigestKey,
  type Digests,
  type DigestTable,
  PAGE_DIGEST_BYTES,
  type PageSet,
} from '../../../ports/memory.ts';
import type { PageReceiver } from '../../../ports/transport.ts';
import type { DestinationRam } from '../../../ports/vmm/ram.ts';
import {
  expandDigests,
  forEachDifference,
  perPageDigestRun,
  totalPageCount,
} from '../../../protocols/migration/digest-runs.ts';
import { damagedRamError } from '../../../protocols/migration/errors.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { attempt } from '../../../util/steps.ts';
import { RamReadBack } from '../../pages/read-back.ts';
import { digestOfZeros, fillMissingDigests } from '../digests/received-digests.ts';

/** More than QEMU writes while it loads the device state. */
const LOADING_WRITES_PAGES_MAX = 4096;

export class ArrivingMemory {
  /** The RAM was untouched. */
  readonly wasRamUntouched: boolean;
  readonly #ram: DestinationRam;
  readonly #options: IncomingOptions;
  readonly #digestKey: DigestKey;
  readonly #receiver: PageReceiver;
  /**
   * Digests of the pages that an interrupted attempt of this migration left in the RAM. Computed
   * when the source asks which pages are already here; null until then.
   */
  #earlierAttemptDigests: Uint8Array | null = null;
  #zeroPageDigest: Uint8Array | null = null;
  #receivedDigests: DigestTable | null = null;
  /** Null until the source compares the RAM before the pause. */
  #readBack: RamReadBack | null = null;
  #hasAllPages = false;
  #isClosed = false;

  /** Takes ownership of the region, and closes it even if the constructor throws. */
  constructor(
    ram: DestinationRam,
    options: IncomingOptions,
    transferId: number = pagesTransferId(options.transferId),
  ) {
    const { link, epoch, digestKey, onFailure } = options;
    const { region, numaNodes } = ram;
    this.#ram = ram;
    this.#options = options;
    this.#digestKey = digestKey;
    try {
      this.wasRamUntouched = region.isEmpty;
      const transfer = { transferId, epoch, digestKey };
      this.#receiver = link.receivePages(
        { ...transfer, region, numaNodes, isZeroCopy: true, isEmpty: this.wasRamUntouched },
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
    this.#earlierAttemptDigests ??= new Uint8Array(
      (region.sizeBytes / PAGE_BYTES) * PAGE_DIGEST_BYTES,
    );
    const digests = host.digestPages(region, firstPage, pageCount, this.#digestKey);
    this.#earlierAttemptDigests.set(digests, firstPage * PAGE_DIGEST_BYTES);
    return host.hashPages({ region, firstPage, key }, pageCount);
  }

  /** The RAM held only zeros, so the source may skip the pages that its guest never touched. */
  get wasRamAllZeros(): boolean {
    return this.wasRamUntouched || this.#ram.isUnwritten === true;
  }

  /**
   * Called once all pages are written. Revokes the source's write access, and reads back the pages
   * that have arrived since the RAM was compared. May complete inside the call.
   */
  finishReceiving(done: Completion<void>): void {
    this.#hasAllPages = true;
    const revoked = attempt(() => this.#revokeWriteAccess());
    if (!revoked.ok || this.#readBack === null) return done(revoked);
    this.#readBack.finish('rest', (read) =>
      done(
        read.ok
          ? attempt(() => this.#throwIfDamaged(read.value.changed, read.value.suspects))
          : read,
      ),
    );
  }

  /** QEMU loads the device state meanwhile, so a change to a page that it has touched is its own. */
  #throwIfDamaged(changed: PageSet, suspects: PageSet): void {
    const changedPages = changed.firstPages(LOADING_WRITES_PAGES_MAX);
    const mayBeQemus = changedPages.length < LOADING_WRITES_PAGES_MAX;
    const damagedPages = [
      ...suspects.firstPages(LOADING_WRITES_PAGES_MAX),
      ...changedPages.filter((page) => !(mayBeQemus && this.#ram.isTouchedByQemu?.(page))),
    ];
    if (damagedPages.length > 0)
      throw damagedRamError(this.#options.description.name, damagedPages);
  }

  /** Throws if a RAM file lost pages, or if an RDMA device can still write. */
  #revokeWriteAccess(): void {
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

  /** Digests of the RAM itself, valid until the VM runs. May complete inside the call. */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const { host, region } = this.#ram;
    if (!this.#hasAllPages && firstPage === 0) {
      const begun = attempt(() => this.#beginReadBack());
      if (!begun.ok) return done(begun);
    }
    const readBack = this.#hasAllPages ? null : this.#readBack;
    const check = (scanned: Digests): Digests => {
      if (readBack === null) return this.#withoutQemusWrites(scanned, firstPage);
      forEachDifference(this.receivedDigests()(firstPage, pageCount), scanned, (index, count) =>
        readBack.suspect(firstPage + index, count),
      );
      return scanned;
    };
    host.scanDigests(region, firstPage, pageCount, this.#digestKey, (scanned) =>
      done(scanned.ok ? attempt(() => check(scanned.value)) : scanned),
    );
  }

  /** The source is about to have every page read, so only later writes are left to read back. */
  #beginReadBack(): void {
    const { host, region } = this.#ram;
    const table = this.#receivedDigests ?? this.#receiver.digestTable();
    this.#receivedDigests = table;
    const pageCount = region.sizeBytes / PAGE_BYTES;
    this.#readBack?.stop();
    this.#receiver.takeWrittenChunks(host.createPageSet(pageCount));
    this.#readBack = new RamReadBack({
      host,
      receiver: this.#receiver,
      pageCount,
      removeIntactPages: (pages, done) =>
        host.removeIntactPages(region, table, pages, this.#digestKey, done),
    });
  }

  /**
   * Loading the device state writes to RAM: KVM updates kvmclock's wall clock, and vmgenid its
   * identifier. So for a page that QEMU has touched, the digest of the received content is used.
   */
  #withoutQemusWrites(scannedDigests: Digests, firstPage: number): Digests {
    const { isTouchedByQemu } = this.#ram;
    const receivedDigests = this.receivedDigests()(firstPage, totalPageCount(scannedDigests));
    let correctedDigests = null as Uint8Array | null;
    forEachDifference(receivedDigests, scannedDigests, (index, pageCount, receivedDigest) => {
      for (let at = index; at < index + pageCount; at += 1) {
        if (!isTouchedByQemu?.(firstPage + at)) continue;
        correctedDigests ??= expandDigests(scannedDigests);
        correctedDigests.set(receivedDigest, at * PAGE_DIGEST_BYTES);
      }
    });
    return correctedDigests === null ? scannedDigests : [perPageDigestRun(correctedDigests)];
  }

  /**
   * The digests of the received pages, for use after the VM runs and after `close`. If they were
   * lost with the link, the error is thrown only when they are read, because the VM's resume must
   * not fail for that.
   */
  receivedDigests(): DigestTable {
    const table = attempt(() => (this.#receivedDigests ??= this.#receiver.digestTable()));
    return (firstPage, pageCount) => {
      if (!table.ok) throw table.error;
      return this.#withUnreceivedPageDigests(table.value(firstPage, pageCount), firstPage);
    };
  }

  /**
   * Fills in the digests of pages that were never received: they are zeros in new RAM, or else
   * unchanged from an earlier attempt.
   */
  #withUnreceivedPageDigests(receivedDigests: Digests, firstPage: number): Digests {
    if (this.wasRamAllZeros) {
      this.#zeroPageDigest ??= digestOfZeros(this.#digestKey);
      const zeroPageDigest = this.#zeroPageDigest;
      return receivedDigests.map((run) => ({
        ...run,
        bytes: fillMissingDigests(run.bytes, zeroPageDigest),
      }));
    }
    if (this.#earlierAttemptDigests === null) return receivedDigests;
    const earlierAttemptDigests = this.#earlierAttemptDigests.subarray(
      firstPage * PAGE_DIGEST_BYTES,
    );
    return [
      perPageDigestRun(fillMissingDigests(expandDigests(receivedDigests), earlierAttemptDigests)),
    ];
  }

  /** Only once the VM has arrived: a page that is read through QEMU counts as touched by it. */
  lendPages(): void {
    const { link, transferId } = this.#options;
    const memory = this.#ram.locateInQemu?.();
    if (memory) link.pageSharing?.lend(pagesTransferId(transferId), memory);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#receivedDigests = null;
    this.#readBack?.stop();
    this.#receiver.close();
    this.#ram.region.close();
  }
}
