/**
 * A carrier transports QEMU's migration stream to the destination. This file has the carrier that
 * leaves the stream unparsed, and the stream's flow control windows.
 */

import type { ByteSendEvent } from '../../ports/transport.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../../ports/vmm/carrier.ts';

/**
 * The most unacknowledged bytes of QEMU's migration stream. QEMU counts them as already delivered,
 * so a larger value would make it underestimate the downtime.
 */
export const UNACKED_WINDOW_BYTES: number = 8 * 2 ** 20;

/** The window is smaller in post-copy, because a page that the guest requests queues behind the bytes in flight. */
export const POSTCOPY_UNACKED_WINDOW_BYTES: number = 2 * 2 ** 20;

/**
 * Creates a carrier that sends QEMU's migration stream unparsed. `defer` must run its argument
 * asynchronously.
 */
export function passThroughCarrier(
  options: CarrierOptions,
  defer: (run: () => void) => void,
): MigrationStreamCarrier {
  const {
    link,
    transferId,
    epoch,
    listenPath,
    windowBytes = UNACKED_WINDOW_BYTES,
    onFailure,
  } = options;
  const onEvent = (event: ByteSendEvent): void => {
    if (event.type === 'failed') onFailure(event.error);
  };
  const sender = link.sendBytes({ transferId, epoch, listenPath, windowBytes }, onEvent);
  return {
    // Nothing is buffered, so there is no backlog to wait for: a full window blocks QEMU's writes.
    drain: defer,
    readToEnd: () => {},
    counters: () => ({ ...sender.counters(), pages: null, waitingBytes: 0 }),
    writeReturn: (bytes) => sender.writeReturn(bytes),
    close: () => sender.close(),
  };
}
