/** The destination's end of QEMU's migration stream. */

import type { IncomingOptions } from '../hypervisor.ts';
import type { DigestTable } from '../memory.ts';
import type { ByteReceiveEvent } from '../transport.ts';

export interface QemuFeederOptions {
  readonly incoming: IncomingOptions;
  /** The socket on which QEMU listens for the stream. */
  readonly qemuSocketPath: string;
  readonly onEvent: (event: ByteReceiveEvent) => void;
  /** Called when QEMU drops its stream. A fresh QEMU may then take over through `replace`. */
  readonly onLost: () => void;
}

/** Brings QEMU's migration stream from the link to the waiting QEMU. */
export interface MigrationStreamFeeder {
  /** The source may send the pages separately, to be written straight into QEMU's memory. */
  readonly acceptsSeparatePages?: boolean;
  /** True while a replacement QEMU could still get the whole VM, be it by starting over. */
  readonly canFeedReplacement: boolean;
  /** Part of the stream may be lost with QEMU, so that only a new stream can replace it. */
  readonly hasBegun?: boolean;
  /** Sends the destination QEMU's replies (its return path) to the source. */
  sendToSource(bytes: Uint8Array): void;
  /** Directs the stream to a replacement QEMU. Throws if none listens, or the stream has begun. */
  replace(qemuSocketPath: string): void;
  /**
   * Returns the digests of the RAM that was fed to QEMU, which stay valid after
   * `close`. Null before QEMU has all of its RAM, and when the stream could not be parsed.
   */
  fedPageDigests(): DigestTable | null;
  close(): void;
}
