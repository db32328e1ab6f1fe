/** Sends QEMU's migration stream as bytes, with its pages in it. */
import { openQemuSource, type QemuSourceEvent } from '../../../native.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../../../ports/vmm/carrier.ts';
import { missedWritesError } from '../../../protocols/migration/errors.ts';
import { passThroughCarrier } from '../carrier.ts';

/** Only a stream that needs a rescan pays for a relay. */
export function openByteCarrier(options: CarrierOptions): MigrationStreamCarrier {
  const { listenPath, rescan, onFailure } = options;
  if (rescan === undefined) return passThroughCarrier(options, setImmediate);
  // QEMU or the link reports every other failure.
  const onEvent = ({ type, message }: QemuSourceEvent): void => {
    if (type === 'rescanFailed') onFailure(missedWritesError(message));
  };
  return openRelayedCarrier(options, (nonPageStreamPath) =>
    openQemuSource({ listenPath, nonPageStreamPath, splitBlocks: null, rescan }, onEvent),
  );
}

/** Sends what a relay, which listens for QEMU, writes to `forwardSocketPath`. */
export function openRelayedCarrier<Relay extends { close(): void }>(
  options: CarrierOptions,
  openRelay: (forwardSocketPath: string) => Relay,
): MigrationStreamCarrier & { readonly relay: Relay } {
  const listenPath = `${options.listenPath}.c`;
  const carrier = passThroughCarrier({ ...options, listenPath }, setImmediate);
  try {
    const relay = openRelay(listenPath);
    const close = (): void => {
      relay.close();
      carrier.close();
    };
    return { ...carrier, relay, close };
  } catch (error) {
    carrier.close();
    throw error;
  }
}
