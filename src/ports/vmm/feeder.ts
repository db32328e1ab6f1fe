/** The destination's end of QEMU's migration stream. */

import type { IncomingOptions } from '../hypervisor.ts';
import type { ByteReceiveEvent, DedicatedConnection } from '../transport.ts';

export interface FeederOptions {
  readonly incoming: IncomingOptions;
  /**
   * True if the source was told that it may send RAM pages separately, to be buffered here and
   * merged into QEMU's stream. Otherwise it must send the stream unchanged.
   */
  readonly mayStage: boolean;
  /** The socket on which QEMU listens for the stream. */
  readonly qemuPath: string;
  readonly onEvent: (event: ByteReceiveEvent) => void;
  /** Called when QEMU drops its stream. A fresh QEMU may then take over through `replace`. */
  readonly onLost: () => void;
}

/** Brings QEMU's migration stream from the link to the waiting QEMU. */
export interface Feeder {
  /**
   * True while a replacement QEMU could be given everything received so far. That ends when the
   * device state arrives, which is not buffered.
   */
  readonly isRepeatable: boolean;
  /**
   * Prepares to read the stream from a dedicated connection instead, if the source sends it that
   * way. Returns the function that takes the connection, or null if this host cannot do that.
   */
  allowConnection?(): ((connection: DedicatedConnection) => void) | null;
  /** Sends the destination QEMU's replies (its return path) to the source. */
  say(bytes: Uint8Array): void;
  /**
   * Replays the migration stream from its beginning to a replacement QEMU. Throws if no QEMU
   * listens at `qemuPath`, or the link is closed.
   */
  replace(qemuPath: string): void;
  /**
   * Returns a snapshot of the digests of the RAM that was fed to QEMU, which stays valid after
   * `close`. Null before QEMU has all of its RAM, and when the stream could not be parsed.
   */
  fedDigests(): ((firstPage: number, pageCount: number) => Uint8Array) | null;
  close(): void;
}
