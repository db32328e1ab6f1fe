/**
 * The transfers that receive one migration's memory and device state, and the digests of what has
 * arrived.
 */

import type { IncomingEndpoint, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { Digests, DigestTable } from '../../../ports/memory.ts';
import type { DestinationSlot, KeptDisksOffer } from '../../../ports/qemu/launch.ts';
import type { ExpectedConnection } from '../../../ports/transport.ts';
import type { Feeder, FeederOptions } from '../../../ports/vmm/feeder.ts';
import type { RamDigests } from '../../../ports/vmm/ram.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import {
  acceptsDedicatedConnection,
  type DataPathOptions,
  type DestinationPath,
} from '../../../protocols/qemu/destination/data-path.ts';
import { type QemuEndpoint, writeEndpoint } from '../../../protocols/vmm/endpoint.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import { ArrivingMemory } from '../../vmm/direct/arriving.ts';
import { DevicePipe } from '../../vmm/direct/device-pipe.ts';

export interface TransferDependencies extends Omit<FeederOptions, 'qemuPath'> {
  /** Null while QEMU is starting, which only the direct path allows. */
  readonly qemuPath: string | null;
  readonly slot: DestinationSlot;
  readonly path: DestinationPath;
  readonly dataPathOptions: DataPathOptions;
}

export class IncomingTransfers {
  readonly endpoint: IncomingEndpoint;
  readonly feeder: Feeder;
  readonly #slot: DestinationSlot;
  readonly #options: IncomingOptions;
  /**
   * Receives pages straight into QEMU's shared RAM. Null if they come through QEMU's migration
   * stream.
   */
  readonly #memory: ArrivingMemory | null;
  readonly #keptDisks: KeptDisksOffer;
  readonly #connection: ExpectedConnection | null;
  #hasSavedDigests = false;
  /**
   * The page digests saved by `saveDigests` for verification after the VM resumes. Freed once the
   * last page's digest has been read.
   */
  #savedDigests: DigestTable | null = null;
  #ram: RamDigests | null = null;

  /** Opens the transfers. If it throws, it first closes those that it had opened. */
  constructor(dependencies: TransferDependencies) {
    const { slot, path, incoming, qemuPath } = dependencies;
    this.#slot = slot;
    this.#options = incoming;
    this.#memory = path.kind === 'direct' ? new ArrivingMemory(slot.mapRam(), incoming) : null;
    let keptDisks: KeptDisksOffer | null = null;
    try {
      keptDisks = slot.offerKeptDisks(incoming);
      this.feeder =
        this.#memory !== null || qemuPath === null
          ? new DevicePipe(dependencies, qemuPath)
          : slot.openFeeder({ ...dependencies, qemuPath });
    } catch (error) {
      keptDisks?.close();
      this.#memory?.close();
      throw error;
    }
    this.#keptDisks = keptDisks;
    this.#connection = acceptsDedicatedConnection(path, dependencies.dataPathOptions)
      ? this.#expectConnection()
      : null;
    this.endpoint = writeEndpoint({
      memory: this.#offer(dependencies),
      keptDisks: keptDisks.secrets,
    });
  }

  #expectConnection(): ExpectedConnection | null {
    const { dedicated = null } = this.#options.link;
    const take = dedicated && this.feeder.allowConnection?.();
    return take ? dedicated.expect(take) : null;
  }

  #offer({ path: { reason }, qemuPath }: TransferDependencies): QemuEndpoint['memory'] {
    if (this.#memory !== null) {
      const isEmpty = this.#memory.wasZeroed;
      const holdsPages = this.#slot.hasFormerRam && !isEmpty;
      return { path: 'direct', isEmpty, holdsPages, isStarting: qemuPath === null };
    }
    const ticket = this.#connection === null ? {} : { ticket: this.#connection.ticket };
    return { path: 'stream', takesPages: this.feeder.takesPages === true, reason, ...ticket };
  }

  /** Revokes the source's RDMA write access to the RAM. Throws unless that certainly succeeded. */
  revoke(): void {
    this.#memory?.revoke();
  }

  hashReceived(firstPage: number, pageCount: number, key: Uint8Array): Uint8Array {
    if (this.#memory !== null) return this.#memory.hashReceived(firstPage, pageCount, key);
    throw protocolViolation(
      'the source sent an invalid request: it asked for page hashes, which are not available when QEMU itself transfers the RAM',
    );
  }

  /** May complete inside the call. */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    if (this.#hasSavedDigests)
      return done(attempt(() => this.#readSavedDigests(firstPage, pageCount)));
    if (this.#memory !== null) return this.#memory.digests(firstPage, pageCount, done);
    const fedTable = this.feeder.fedDigests();
    if (fedTable !== null) return done(attempt(() => fedTable(firstPage, pageCount)));
    // No digests were taken as the pages arrived, because the migration stream could not be parsed.
    // Compute them from QEMU's memory instead.
    this.#ram ??= this.#slot.openDigests(this.#options.digestKey);
    this.#ram.read(firstPage, pageCount, done);
  }

  /**
   * Saves the digests of the received pages before the running VM changes its memory. From now on
   * `digests` returns the saved values, even after `close`.
   */
  saveDigests(): void {
    this.#hasSavedDigests = true;
    if (this.#options.verify !== 'after') return;
    this.#savedDigests = this.#memory?.receivedDigests() ?? this.feeder.fedDigests();
  }

  #readSavedDigests(firstPage: number, pageCount: number): Digests {
    const keptTransfer = this.#savedDigests;
    if (keptTransfer === null) {
      const what =
        "the VM's memory cannot be compared with the source: dwcp could not read the pages in QEMU's migration stream";
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
        hint: 'The VM runs at the destination; only its verification is missing. Use --verify strict to verify before the switchover.',
      });
    }
    const { memoryBytes, pageBytes } = this.#options.description;
    if (firstPage + pageCount >= memoryBytes / pageBytes) this.#savedDigests = null;
    return keptTransfer(firstPage, pageCount);
  }

  close(): void {
    this.feeder.close();
    this.#connection?.close();
    this.#memory?.close();
    this.#ram?.close();
    this.#keptDisks.close();
  }
}
