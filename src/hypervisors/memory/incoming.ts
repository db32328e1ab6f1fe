/**
 * The destination side of migrating a memory guest, dwcp's built-in test workload: an empty process
 * whose memory receives the pages.
 */

import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import {
  type DigestKey,
  type Digests,
  type DigestTable,
  PAGE_DIGEST_BYTES,
  type Region,
} from '../../ports/memory.ts';
import type { MemoryProcess, PageOperations } from '../../ports/memory-process.ts';
import type { PageReceiver } from '../../ports/transport.ts';
import { expandDigests, perPageDigestRun } from '../../protocols/migration/digest-runs.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { attempt } from '../../util/steps.ts';
import type { MemoryGuest } from './guest.ts';

export interface MemoryIncomingOptions extends IncomingOptions {
  /**
   * True when continuing an interrupted migration: part of the guest's memory was already received,
   * by an earlier agent process or over an earlier connection.
   */
  readonly isResumedMigration: boolean;
}

/**
 * Every byte of a page's digest has this value if the page was not received over the current
 * connection; see `native/engine/transfer/transfer.h`.
 */
const NOT_RECEIVED_DIGEST_BYTE = 0xff;

export class MemoryIncoming implements IncomingGuest {
  readonly endpoint: IncomingEndpoint = {};
  readonly reference: GuestReference;
  readonly #guest: MemoryGuest;
  readonly #receiver: PageReceiver;
  readonly #closeReceiver: () => void;
  readonly #region: Region;
  readonly #host: PageOperations;
  readonly #digestKey: DigestKey;
  readonly #isResumedMigration: boolean;
  /**
   * Digests of the pages received before the migration was interrupted. Each entry covers a block
   * of pages, and its key is the block's first page.
   */
  readonly #preInterruptionDigests = new Map<number, Uint8Array>();
  #digestTable: DigestTable | null = null;
  #hasVmResumed = false;

  constructor(guest: MemoryGuest, process: MemoryProcess, options: MemoryIncomingOptions) {
    this.#guest = guest;
    this.reference = guest.reference;
    this.#host = process.host;
    const region = process.map();
    this.#region = region;
    const { link, transferId, epoch, digestKey } = options;
    this.#digestKey = digestKey;
    this.#isResumedMigration = options.isResumedMigration;
    let isOpen = true;
    this.#receiver = link.receivePages(
      { transferId, epoch, digestKey, region, isZeroCopy: true },
      (event) => {
        if (!this.#hasVmResumed && isOpen) options.onFailure(event.error);
      },
    );
    this.#closeReceiver = () => {
      if (!isOpen) return;
      isOpen = false;
      this.#digestTable = null;
      this.#receiver.close();
      region.close();
    };
    // Keep the page receiver open after the VM resumes. It holds the digests of the received pages,
    // which are later compared with the source's to verify the memory.
    guest.onDetach(this.#closeReceiver);
  }

  /**
   * Called after all chunks have been written. Revokes the peer's RDMA access before the commit:
   * the memory is deregistered, and the queue pairs are closed only if the device refuses that.
   */
  loaded(done: Completion<void>): void {
    const isRevoked = this.#receiver.revoke();
    const outcome = isRevoked
      ? succeeded(undefined)
      : failed(
          new DwcpError(
            'ERR_DWCP_NATIVE',
            'the migration failed: the destination cannot revoke the RDMA access of the source to the memory of the VM, so the source host could still overwrite that memory after the VM resumes',
            {
              hint: 'Set link.transport to tcp, and check the kernel log (dmesg) for errors of the RDMA device.',
            },
          ),
        );
    this.#host.later(() => done(outcome));
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const digests = this.#readReceivedDigests(firstPage, pageCount);
    this.#host.later(() => done(digests));
    const isLast = (firstPage + pageCount) * PAGE_BYTES >= this.#guest.description.memoryBytes;
    if (isLast && this.#hasVmResumed) this.#closeReceiver();
  }

  hashReceived(
    firstPage: number,
    pageCount: number,
    key: Uint8Array,
    done: Completion<Uint8Array>,
  ): void {
    const hashed = attempt(() => {
      const region = this.#region;
      if (this.#isResumedMigration) {
        const digests = this.#host.digestPages(region, firstPage, pageCount, this.#digestKey);
        this.#preInterruptionDigests.set(firstPage, digests);
      }
      return this.#host.hashPages({ region, firstPage, key }, pageCount);
    });
    this.#host.later(() => done(hashed));
  }

  suspend(done: Completion<Guest>): void {
    this.#closeReceiver();
    this.#host.later(() => done(succeeded(this.#guest)));
  }

  /** The digests of the received pages. They are lost if the link closes before the first is read. */
  #readReceivedDigests(firstPage: number, pageCount: number): Outcome<Digests> {
    try {
      this.#digestTable ??= this.#receiver.digestTable();
      const receivedDigests = this.#digestTable(firstPage, pageCount);
      if (this.#preInterruptionDigests.size === 0) return succeeded(receivedDigests);
      const digests = expandDigests(receivedDigests);
      for (const [first, preInterruptionDigests] of this.#preInterruptionDigests)
        fillDigestGaps(digests, firstPage, preInterruptionDigests, first);
      return succeeded([perPageDigestRun(digests)]);
    } catch (cause) {
      return failed(
        new DwcpError(
          'ERR_DWCP_CLOSED',
          "cannot compare the VM's memory with the source: the connection between the hosts broke before all checksums were compared",
          {
            hint: 'The VM runs at the destination; only its verification is missing.',
            cause,
          },
        ),
      );
    }
  }

  resume(done: Completion<Guest>): void {
    this.#hasVmResumed = true;
    this.#guest.unfreeze((outcome) => done(outcome.ok ? succeeded(this.#guest) : outcome));
  }

  detach(): void {
    this.#guest.detach();
  }

  discard(done: Completion<void>): void {
    this.#guest.kill(done);
  }
}

/**
 * Fills the gaps in `digests` after an interrupted migration has continued. A page that arrived
 * only before the interruption gets its digest from `earlierDigests`, which covers the pages received then.
 */
function fillDigestGaps(
  digests: Uint8Array,
  firstPage: number,
  earlierDigests: Uint8Array,
  earlierDigestsFirstPage: number,
): void {
  const offsetBytes = (firstPage - earlierDigestsFirstPage) * PAGE_DIGEST_BYTES;
  if (offsetBytes >= earlierDigests.length || offsetBytes + digests.length <= 0) return;
  for (let at = 0; at < digests.length; at += PAGE_DIGEST_BYTES) {
    const from = at + offsetBytes;
    if (from < 0 || from >= earlierDigests.length) continue;
    const digest = digests.subarray(at, at + PAGE_DIGEST_BYTES);
    if (digest.every((byte) => byte === NOT_RECEIVED_DIGEST_BYTE)) {
      digests.set(earlierDigests.subarray(from, from + PAGE_DIGEST_BYTES), at);
    }
  }
}
