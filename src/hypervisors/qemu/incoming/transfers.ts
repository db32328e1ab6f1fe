/**
 * The transfers that receive one migration's memory and device state, and the digests of what has
 * arrived.
 */

import type { IncomingEndpoint, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { Digests, DigestTable } from '../../../ports/memory.ts';
import type { DestinationSlot, DiskDeduplicationOffer } from '../../../ports/qemu/launch.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../ports/vmm/feeder.ts';
import type { RamDigests } from '../../../ports/vmm/ram.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import type { DestinationDataPath } from '../../../protocols/qemu/destination/data-path.ts';
import { type Completion, DwcpError, succeeded } from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import { ArrivingMemory } from '../../vmm/direct/arriving.ts';
import { DeviceStatePipe } from '../../vmm/direct/device-pipe.ts';

export interface TransferDependencies extends Omit<QemuFeederOptions, 'qemuSocketPath'> {
  /** Null while QEMU is starting, which only the direct path allows. */
  readonly qemuSocketPath: string | null;
  readonly slot: DestinationSlot;
  readonly path: DestinationDataPath;
}

export class IncomingTransfers {
  readonly endpoint: IncomingEndpoint;
  readonly feeder: MigrationStreamFeeder;
  readonly #slot: DestinationSlot;
  readonly #options: IncomingOptions;
  /**
   * Receives pages straight into QEMU's shared RAM. Null if they come through QEMU's migration
   * stream.
   */
  readonly #arrivingMemory: ArrivingMemory | null;
  readonly #sharedDisksOffer: DiskDeduplicationOffer;
  #hasSavedDigests = false;
  /**
   * The page digests saved by `savePageDigests` for verification after the VM resumes. Freed once
   * the last page's digest has been read.
   */
  #savedDigests: DigestTable | null = null;
  #ramDigests: RamDigests | null = null;

  /** Opens the transfers. If it throws, it first closes those that it had opened. */
  constructor(dependencies: TransferDependencies) {
    const { slot, path, incoming, qemuSocketPath } = dependencies;
    this.#slot = slot;
    this.#options = incoming;
    this.#arrivingMemory =
      path.kind === 'direct' ? new ArrivingMemory(slot.mapRam(), incoming) : null;
    let sharedDisksOffer: DiskDeduplicationOffer | null = null;
    try {
      sharedDisksOffer = slot.offerSharedDisks(incoming);
      this.feeder =
        this.#arrivingMemory !== null || qemuSocketPath === null
          ? new DeviceStatePipe(dependencies, qemuSocketPath)
          : slot.openStreamFeeder({ ...dependencies, qemuSocketPath });
    } catch (error) {
      sharedDisksOffer?.close();
      this.#arrivingMemory?.close();
      throw error;
    }
    this.#sharedDisksOffer = sharedDisksOffer;
    this.endpoint = {
      ...this.#buildMemoryOffer(dependencies),
      keptDisks: sharedDisksOffer.secrets,
      pageSharingKey: incoming.link.pageSharing?.key,
    };
  }

  #buildMemoryOffer({ path: { reason }, qemuSocketPath }: TransferDependencies): IncomingEndpoint {
    if (this.#arrivingMemory !== null) {
      const isEmpty = this.#arrivingMemory.wasRamAllZeros;
      const hasEarlierAttemptPages = this.#slot.hasRamFromEarlierAttempt && !isEmpty;
      return {
        memory: 'direct',
        isEmpty,
        holdsPages: hasEarlierAttemptPages,
        isStarting: qemuSocketPath === null,
      };
    }
    return { takesPages: this.feeder.acceptsSeparatePages, reason: reason ?? undefined };
  }

  /** As `ArrivingMemory.finishReceiving`. The feeder of a stream does that by itself. */
  finishReceiving(done: Completion<void>): void {
    if (this.#arrivingMemory === null) done(succeeded(undefined));
    else this.#arrivingMemory.finishReceiving(done);
  }

  hashReceived(firstPage: number, pageCount: number, key: Uint8Array): Uint8Array {
    if (this.#arrivingMemory !== null)
      return this.#arrivingMemory.hashReceived(firstPage, pageCount, key);
    throw protocolViolation(
      'the source sent an invalid request: it asked for page hashes, which are not available when QEMU itself transfers the RAM',
    );
  }

  /** May complete inside the call. */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    if (this.#hasSavedDigests)
      return done(attempt(() => this.#readSavedDigests(firstPage, pageCount)));
    if (this.#arrivingMemory !== null)
      return this.#arrivingMemory.digests(firstPage, pageCount, done);
    const streamedPageDigests = this.feeder.fedPageDigests();
    if (streamedPageDigests !== null)
      return done(attempt(() => streamedPageDigests(firstPage, pageCount)));
    // No digests were taken as the pages arrived, because the migration stream could not be parsed.
    // Compute them from QEMU's memory instead.
    this.#ramDigests ??= this.#slot.openDigests(this.#options.digestKey);
    this.#ramDigests.read(firstPage, pageCount, done);
  }

  /**
   * Saves the digests of the received pages before the running VM changes its memory. From now on
   * `digests` returns the saved values, even after `close`.
   */
  savePageDigests(): void {
    this.#hasSavedDigests = true;
    if (this.#options.verify !== 'after') return;
    this.#savedDigests = this.#arrivingMemory?.receivedDigests() ?? this.feeder.fedPageDigests();
  }

  #readSavedDigests(firstPage: number, pageCount: number): Digests {
    const savedDigests = this.#savedDigests;
    if (savedDigests === null) {
      const what =
        "the VM's memory cannot be compared with the source: dwcp could not read the pages in QEMU's migration stream";
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
        hint: 'The VM runs at the destination; only its verification is missing. Use --verify strict to verify before the switchover.',
      });
    }
    const { memoryBytes, pageBytes } = this.#options.description;
    if (firstPage + pageCount >= memoryBytes / pageBytes) this.#savedDigests = null;
    return savedDigests(firstPage, pageCount);
  }

  lendPages(): void {
    this.#arrivingMemory?.lendPages();
  }

  close(): void {
    this.feeder.close();
    this.#arrivingMemory?.close();
    this.#ramDigests?.close();
    this.#sharedDisksOffer.close();
  }
}
