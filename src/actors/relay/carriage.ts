/** All that one carried connection holds on this host: the program's socket, a transcoder, and a transfer each way. */
import type { CarriedCounters, LocalConnection, Transcoder } from '../../ports/local-sockets.ts';
import type { BulkLink, ByteReceiver, ByteSender } from '../../ports/transport.ts';

/** Both hosts name a connection's two directions alike: forth is away from the host where the program connected. */
const FORTH = 1;
const BACK = 2;
const WINDOW_BYTES = 8 * 2 ** 20;
const NO_SAVINGS = { zeroPages: 0, knownPages: 0, unchangedPages: 0, earlyWrites: 0 };

export interface CarriageOptions {
  readonly local: LocalConnection;
  readonly transferId: number;
  readonly beganHere: boolean;
  readonly onSentAll: () => void;
  readonly onBroken: (reason: string) => void;
}

export interface CarriageCounters extends CarriedCounters {
  readonly encoded: boolean;
  /** What `sentBytes` took on the link, with frames and repetitions. */
  readonly wireBytes: number;
}

export class Carriage {
  readonly #options: CarriageOptions;
  #transcoder: Transcoder | null = null;
  #receiver: ByteReceiver | null = null;
  #sender: ByteSender | null = null;

  constructor(options: CarriageOptions) {
    this.#options = options;
  }

  /** Comes before `send`. Both throw a `DwcpError` when the link or the host is full. */
  receive(link: BulkLink, isEncoded: boolean): void {
    const { local, transferId, beganHere, onBroken } = this.#options;
    if (isEncoded) this.#transcoder = local.transcode(onBroken);
    const name = { transferId, epoch: beganHere ? BACK : FORTH, windowBytes: WINDOW_BYTES };
    this.#receiver = link.receiveBytes({ ...name, connectPath: this.#fd() }, (event) => {
      if (event.type === 'failed') onBroken(event.error.message);
    });
  }

  send(link: BulkLink): void {
    if (this.#receiver === null) return;
    const { transferId, beganHere, onBroken, onSentAll } = this.#options;
    const name = { transferId, epoch: beganHere ? FORTH : BACK, windowBytes: WINDOW_BYTES };
    this.#sender = link.sendBytes({ ...name, listenPath: this.#fd() }, (event) => {
      if (event.type === 'drained') onSentAll();
      if (event.type === 'failed') onBroken(event.error.message);
    });
  }

  /** Valid until `close`. */
  counters(): CarriageCounters {
    const { localBytes: sentBytes = 0, wireBytes = 0 } = this.#sender?.counters() ?? {};
    if (this.#transcoder !== null) {
      return { encoded: true, wireBytes, ...this.#transcoder.counters() };
    }
    const receivedBytes = this.#receiver?.counters().localBytes ?? 0;
    const stage = sentBytes + receivedBytes === 0 ? 'silent' : 'stream';
    return { encoded: false, wireBytes, stage, sentBytes, receivedBytes, ...NO_SAVINGS };
  }

  close(): void {
    this.#sender?.close();
    this.#receiver?.close();
    this.#transcoder?.close();
    this.#options.local.close();
  }

  #fd(): number {
    return (this.#transcoder ?? this.#options.local).fd;
  }
}
