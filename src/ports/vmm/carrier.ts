/** Carries QEMU's migration stream to the other host. */
import type { DwcpError } from '../../util/errors.ts';
import type { GuestWrites } from '../hypervisor/outgoing.ts';
import type { TransferProfile } from '../transfer-profile.ts';
import type { BulkLink, PageClasses, ReferenceCounters, TransferIdentity } from '../transport.ts';
import type { RamRescan } from './ram.ts';

export interface CarrierCounters {
  /** Page counts by encoding. Null when the stream passes through unparsed. */
  readonly pages: (PageClasses & ReferenceCounters & { readonly rawBytes: number }) | null;
  /** How many bytes of an unparsed stream were compressed. Default 0. */
  readonly compressedBytes?: number;
  readonly wireBytes: number;
  readonly ackedBytes: number;
  /** Bytes that were read from QEMU but have not reached the other host yet. */
  readonly waitingBytes: number;
}

export interface MigrationStreamCarrier {
  /** True once the stream's first records have shown that its pages can be sent separately. */
  readonly isParsed?: boolean;
  readonly writes?: GuestWrites;
  counters(): CarrierCounters;
  /** Passes the destination QEMU's return-path bytes to the source QEMU. */
  writeReturn(bytes: Uint8Array): void;
  /**
   * Reads no more from QEMU until every byte has reached the destination, and then calls
   * back. That stalls QEMU's migration, but not the guest. A failed transfer never calls back.
   * A carrier that buffers pages also drains by itself, after a long pass of QEMU over the RAM.
   */
  drain(done: () => void): void;
  /** For the switchover: from now on no drain stops the reading, which would add to the downtime. */
  readToEnd(): void;
  close(): void;
}

export interface CarrierOptions extends TransferIdentity {
  readonly link: BulkLink;
  /** The path of the Unix socket to which QEMU will write its migration stream. */
  readonly listenPath: string;
  /** The encoding profile for pages that are extracted from the stream and sent separately. */
  readonly profile: TransferProfile;
  /** As `RamDigestsWithCoverage.blocks`. The destination's digests then cover the same blocks. */
  readonly ramBlocks?: readonly string[] | undefined;
  readonly rescan?: RamRescan | undefined;
  readonly windowBytes?: number;
  /** QEMU will open this many multifd channels too, and connect by itself. Only for a carrier of pages. */
  readonly channelCount?: number;
  /**
   * Called when QEMU has written its whole stream. Never called if the stream is forwarded
   * unparsed, because its end cannot be recognised then.
   */
  readonly onWritten: () => void;
  readonly onFailure: (error: DwcpError) => void;
}
