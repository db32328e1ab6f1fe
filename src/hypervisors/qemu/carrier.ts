/** How QEMU's migration stream gets to the other host. */

import type { TransferProfile } from '../../ports/transfer-profile.ts';
import type { BulkLink, ByteSendEvent, PageClasses, TransferName } from '../../ports/transport.ts';
import type { DwcpError } from '../../util/errors.ts';

/** QEMU counts bytes in flight as sent, so a larger window would make QEMU misjudge the downtime. */
export const WINDOW_BYTES: number = 8 * 2 ** 20;

/** The window is smaller in post-copy, because a page that the guest requests queues behind the bytes in flight. */
export const POSTCOPY_WINDOW_BYTES: number = 2 * 2 ** 20;

export interface Carried {
  /** Page counts by encoding. Null when the stream passes through unparsed. */
  readonly pages: (PageClasses & { readonly rawBytes: number }) | null;
  readonly wireBytes: number;
  readonly ackedBytes: number;
  /** Read from QEMU and not at the other host yet. */
  readonly waitingBytes: number;
}

export interface Carrier {
  counters(): Carried;
  /** Passes the twin's return-path bytes to the source QEMU. */
  writeReturn(bytes: Uint8Array): void;
  /** `sentPages` is the number of pages that QEMU wrote in the round. */
  roundEnded(sentPages: number): void;
  /** QEMU's stream stalls while the carrier does not read. The guest keeps running. */
  setReading(reading: boolean): void;
  /** Calls back once every byte read from QEMU has reached the destination. A failed transfer never calls back. */
  whenCarried(done: () => void): void;
  /** The estimated time that the twin needs to load its outstanding pages. */
  loadMs(): number;
  /** Calls back once `loadMs` covers every round, or when the destination's report times out. */
  whenLoadIsKnown(done: () => void): void;
  close(): void;
}

export interface CarrierOptions extends TransferName {
  readonly link: BulkLink;
  /** Where QEMU will connect. */
  readonly listenPath: string;
  /** The encoding profile for pages that travel apart from the stream. */
  readonly profile: TransferProfile;
  readonly windowBytes?: number;
  /** Called when QEMU has written its whole stream. A pass-through carrier cannot tell, and never calls. */
  readonly onWritten: () => void;
  readonly onFailure: (error: DwcpError) => void;
}

/** A carrier that forwards the stream unparsed. */
export function passThrough(carried: CarrierOptions): Carrier {
  const { link, transferId, epoch, listenPath, windowBytes = WINDOW_BYTES, onFailure } = carried;
  const onEvent = (event: ByteSendEvent): void => {
    if (event.type === 'failed') onFailure(event.error);
  };
  const sender = link.sendBytes({ transferId, epoch, listenPath, windowBytes }, onEvent);
  return {
    counters: () => {
      const { wireBytes, ackedBytes } = sender.counters();
      return { pages: null, wireBytes, ackedBytes, waitingBytes: 0 };
    },
    writeReturn: (bytes) => sender.writeReturn(bytes),
    roundEnded: () => {},
    setReading: () => {},
    // This carrier has no backlog to wait for: the window holds QEMU back.
    whenCarried: (done) => setImmediate(done),
    loadMs: () => 0,
    whenLoadIsKnown: (done) => setImmediate(done),
    close: () => sender.close(),
  };
}
