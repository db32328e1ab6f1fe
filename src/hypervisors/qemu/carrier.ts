/**
 * The carrier that forwards QEMU's migration stream unparsed, and the stream's flow control
 * windows.
 */
import type { Carrier, CarrierOptions } from '../../ports/qemu/carrier.ts';
import type { ByteSendEvent } from '../../ports/transport.ts';

/** QEMU counts bytes in flight as sent, so a larger window would make QEMU misjudge the downtime. */
export const WINDOW_BYTES: number = 8 * 2 ** 20;

/** The window is smaller in post-copy, because a page that the guest requests queues behind the bytes in flight. */
export const POSTCOPY_WINDOW_BYTES: number = 2 * 2 ** 20;

/** `later` runs its argument soon, never inside the call. */
export function passThrough(carried: CarrierOptions, later: (run: () => void) => void): Carrier {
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
    // This carrier has no backlog to wait for, because the window applies backpressure to QEMU.
    whenCarried: later,
    loadMs: () => 0,
    whenLoadIsKnown: later,
    close: () => sender.close(),
  };
}
