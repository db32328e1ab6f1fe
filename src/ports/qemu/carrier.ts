/** Carries QEMU's migration stream to the other host. */
import type { DwcpError } from '../../util/errors.ts';
import type { TransferProfile } from '../transfer-profile.ts';
import type { BulkLink, PageClasses, TransferName } from '../transport.ts';

export interface Carried {
  /** Page counts by encoding. Null when the stream passes through unparsed. */
  readonly pages: (PageClasses & { readonly rawBytes: number }) | null;
  readonly wireBytes: number;
  readonly ackedBytes: number;
  /** Bytes that were read from QEMU but have not reached the other host yet. */
  readonly waitingBytes: number;
}

export interface Carrier {
  counters(): Carried;
  /** Passes the destination QEMU's return-path bytes to the source QEMU. */
  writeReturn(bytes: Uint8Array): void;
  /** `sentPages` is the number of pages that QEMU wrote in the round. */
  roundEnded(sentPages: number): void;
  /** QEMU's stream stalls while the carrier does not read. The guest keeps running. */
  setReading(reading: boolean): void;
  /** Calls back once every byte read from QEMU has reached the destination. A failed transfer never calls back. */
  whenCarried(done: () => void): void;
  /** The estimated time that the destination QEMU needs to load its outstanding pages. */
  loadMs(): number;
  /** Calls back once `loadMs` covers every round, or when the destination's report times out. */
  whenLoadIsKnown(done: () => void): void;
  close(): void;
}

export interface CarrierOptions extends TransferName {
  readonly link: BulkLink;
  /** Where QEMU will connect. */
  readonly listenPath: string;
  /** The encoding profile for pages that are extracted from the stream and sent separately. */
  readonly profile: TransferProfile;
  readonly windowBytes?: number;
  /** Called when QEMU has written its whole stream. A pass-through carrier cannot tell, and never calls. */
  readonly onWritten: () => void;
  readonly onFailure: (error: DwcpError) => void;
}
