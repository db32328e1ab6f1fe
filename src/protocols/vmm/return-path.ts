/**
 * The return path of QEMU's migration stream, destination to source, cut into its messages:
 *
 *   be16 type | be16 length | data[length]
 *
 * SHUT(0), "the guest is loaded", is withheld: the source's QEMU would finish the migration, but
 * only our commit may decide that. In post-copy the commit comes first, so SHUT(0) passes and means
 * that the last page arrived. SHUT with an error passes and is reported. RECV_BITMAP belongs to
 * post-copy recovery, which dwcp never uses, and is refused like an unknown type.
 */
import { concatBytes } from '../../util/concat-bytes.ts';
import { DwcpError } from '../../util/errors.ts';

export interface ReturnPathFilterResult {
  /** The complete messages to pass on to the source, in order; may be empty. */
  readonly bytesToForward: Uint8Array;
  /**
   * QEMU has reported that the VM is loaded (message SHUT with status 0), in this step or earlier.
   */
  readonly isVmLoaded: boolean;
  /**
   * The error status of a SHUT message, with which QEMU reports a failed load; null if none came.
   */
  readonly failureStatus: number | null;
}

const HEADER_BYTES = 4;
const SHUT = 1;
const PONG = 2;
const RECV_BITMAP = 5;
const SWITCHOVER_ACK = 7;
/**
 * The minimum and maximum data length of each message type, from QEMU 10's `rp_cmd_args`. The only
 * variable part is a RAM block name of up to 255 bytes.
 */
const LENGTH_RANGE_BY_TYPE: ReadonlyMap<number, readonly [number, number]> = new Map([
  [SHUT, [4, 4]],
  [PONG, [4, 4]],
  [3, [13, 13 + 255]], // REQ_PAGES_ID
  [4, [12, 12]], // REQ_PAGES
  [6, [4, 4]], // RESUME_ACK
  [SWITCHOVER_ACK, [0, 0]],
]);

/**
 * dwcp's own message, which no QEMU sends or gets: the destination QEMU died with its pages, so the
 * source must start over. It travels alone, and only to a source that sends pages separately.
 */
export const START_OVER_MESSAGE: Uint8Array = Uint8Array.of(0xff, 0xff, 0, 0);

export function isStartOverMessage(bytes: Uint8Array): boolean {
  return (
    bytes.length === START_OVER_MESSAGE.length &&
    bytes.every((byte, at) => byte === START_OVER_MESSAGE[at])
  );
}

interface Message {
  readonly type: number;
  /** With its header. */
  readonly bytes: Uint8Array;
}

class MessageSplitter {
  /** The start of a message whose rest has not come: at most 271 bytes. */
  #incompleteMessage: Uint8Array = new Uint8Array(0);

  /** Takes bytes in pieces of any size. Throws `ERR_DWCP_PROTOCOL` for an invalid message. */
  push(bytes: Uint8Array): readonly Message[] {
    const input = concatBytes([this.#incompleteMessage, bytes]);
    const view = viewOf(input);
    const messages: Message[] = [];
    let at = 0;
    while (input.byteLength - at >= HEADER_BYTES) {
      const type = view.getUint16(at);
      const length = view.getUint16(at + 2);
      checkHeader(type, length);
      const end = at + HEADER_BYTES + length;
      if (end > input.byteLength) break;
      messages.push({ type, bytes: input.subarray(at, end) });
      at = end;
    }
    this.#incompleteMessage = input.slice(at);
    return messages;
  }
}

/**
 * Keeps the destination's SWITCHOVER_ACK from the source QEMU, which does not pause a running VM
 * without it. The destination sends it at the start, if libvirt has turned `switchover-ack` on.
 */
export class SwitchoverGate {
  readonly #splitter = new MessageSplitter();
  #withheldAck: Uint8Array = new Uint8Array(0);
  #isOpen = false;

  /** Returns the bytes to pass on. Throws `ERR_DWCP_PROTOCOL` for an invalid message. */
  push(bytes: Uint8Array): Uint8Array {
    const forwardedMessages: Uint8Array[] = [];
    for (const message of this.#splitter.push(bytes)) {
      if (message.type === SWITCHOVER_ACK && !this.#isOpen) this.#withheldAck = message.bytes;
      else forwardedMessages.push(message.bytes);
    }
    return concatBytes(forwardedMessages);
  }

  /** Lets QEMU pause the VM. Call it once. Returns the acknowledgement if it has come already. */
  open(): Uint8Array {
    this.#isOpen = true;
    return this.#withheldAck;
  }
}

export class ReturnPathFilter {
  private splitter = new MessageSplitter();
  private isVmLoaded = false;
  private failureStatus: number | null = null;
  private isLoadedMessageReleased = false;
  /** The highest ping answered. A replacement QEMU answers old pings again; those are dropped. */
  private highestPongValue = -1;

  /** Takes bytes in pieces of any size. Throws `ERR_DWCP_PROTOCOL` for an invalid message. */
  push(bytes: Uint8Array): ReturnPathFilterResult {
    const forwardedMessages: Uint8Array[] = [];
    for (const message of this.splitter.push(bytes)) {
      const { type } = message;
      if (this.isVmLoaded)
        throw protocolError(`type ${type} after it reported that the VM is loaded`);
      if (type === SHUT) this.onShutMessage(numberIn(message));
      const isNew = type !== PONG || this.isNewPong(numberIn(message));
      if (isNew && (!this.isVmLoaded || this.isLoadedMessageReleased))
        forwardedMessages.push(message.bytes);
    }
    return {
      bytesToForward: concatBytes(forwardedMessages),
      isVmLoaded: this.isVmLoaded,
      failureStatus: this.failureStatus,
    };
  }

  /** A new QEMU takes over. The old QEMU's incomplete message is dropped. */
  onQemuReplaced(): void {
    this.splitter = new MessageSplitter();
  }

  /**
   * Stops withholding QEMU's "VM loaded" message, SHUT(0), from the source. Call it once the
   * migration is committed. Returns that message if QEMU has already sent it.
   */
  releaseLoadedMessage(): Uint8Array {
    const isWithheld = this.isVmLoaded && !this.isLoadedMessageReleased;
    this.isLoadedMessageReleased = true;
    return isWithheld ? new Uint8Array([0, SHUT, 0, 4, 0, 0, 0, 0]) : new Uint8Array(0);
  }

  private isNewPong(token: number): boolean {
    if (token <= this.highestPongValue) return false;
    this.highestPongValue = token;
    return true;
  }

  private onShutMessage(value: number): void {
    if (value === 0) this.isVmLoaded = true;
    else this.failureStatus = value;
  }
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

function numberIn({ bytes }: Message): number {
  return viewOf(bytes).getUint32(HEADER_BYTES);
}

function checkHeader(type: number, length: number): void {
  const bounds = LENGTH_RANGE_BY_TYPE.get(type);
  if (bounds === undefined) {
    const name = type === RECV_BITMAP ? 'RECV_BITMAP (post-copy recovery)' : `unknown type ${type}`;
    throw protocolError(name);
  }
  if (length < bounds[0] || length > bounds[1]) {
    throw protocolError(`type ${type} of ${length} bytes, expected ${bounds[0]} to ${bounds[1]}`);
  }
}

function protocolError(what: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_PROTOCOL',
    `the destination QEMU sent an invalid migration reply on QEMU's return path: ${what}`,
    {
      hint: 'The destination QEMU is faulty or of an unsupported version. Check its version and its log.',
    },
  );
}
