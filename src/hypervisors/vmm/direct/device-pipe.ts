/**
 * Delivers the incoming migration stream to the destination QEMU when dwcp copies the RAM
 * separately. The stream then holds only the device state, and is piped straight into QEMU.
 */
import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import type { ByteReceiver } from '../../../ports/transport.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../ports/vmm/feeder.ts';
import { UNACKED_WINDOW_BYTES } from '../carrier.ts';

export class DeviceStatePipe implements MigrationStreamFeeder {
  readonly #incomingOptions: IncomingOptions;
  readonly #onEvent: QemuFeederOptions['onEvent'];
  #receiver: ByteReceiver | null;

  /** `qemuSocketPath` is null while QEMU is starting. `replace` then opens the pipe. */
  constructor(
    { incoming, onEvent }: Pick<QemuFeederOptions, 'incoming' | 'onEvent'>,
    qemuSocketPath: string | null,
  ) {
    this.#incomingOptions = incoming;
    this.#onEvent = onEvent;
    this.#receiver = qemuSocketPath === null ? null : this.#receive(qemuSocketPath);
  }

  /**
   * Whether a replacement QEMU could still receive the whole stream. No bytes are kept for replay,
   * so this is true only until the first byte arrives.
   */
  get canFeedReplacement(): boolean {
    return (this.#receiver?.counters().wireBytes ?? 0) === 0;
  }

  sendToSource(bytes: Uint8Array): void {
    this.#incomingOptions.onReturnPathBytes(bytes);
  }

  replace(qemuSocketPath: string): void {
    this.close();
    this.#receiver = this.#receive(qemuSocketPath);
  }

  fedPageDigests(): null {
    return null;
  }

  close(): void {
    this.#receiver?.close();
  }

  #receive(connectPath: string): ByteReceiver {
    const { link, transferId, epoch } = this.#incomingOptions;
    const receiver: ByteReceiver = link.receiveBytes(
      { transferId, epoch, connectPath, windowBytes: UNACKED_WINDOW_BYTES },
      (event) => {
        // Events from the receiver of a replaced QEMU are stale.
        if (this.#receiver === receiver) this.#onEvent(event);
      },
    );
    return receiver;
  }
}
