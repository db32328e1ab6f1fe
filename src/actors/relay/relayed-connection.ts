/**
 * The local resources of one relayed connection: the program's socket, a transcoder, and one byte
 * transfer in each direction.
 */
import type {
  DataInspector,
  LocalConnection,
  RelayStage,
  Transcoder,
  TranscoderCounters,
} from '../../ports/local-sockets.ts';
import type { BulkLink, ByteReceiver, ByteSender } from '../../ports/transport.ts';
import { createStreamParser, parseNbdHandshake } from '../../protocols/relay/answers.ts';

/**
 * Ids for the two directions of a relayed connection, the same on both hosts. `FORWARD_DIRECTION` carries data
 * from the connecting program to the listening one, and `RETURN_DIRECTION` carries the replies.
 */
const FORWARD_DIRECTION = 1;
const RETURN_DIRECTION = 2;
const WINDOW_BYTES = 8 * 2 ** 20;
const ZERO_SAVINGS_COUNTERS = { zeroPages: 0, knownPages: 0, unchangedPages: 0, earlyWrites: 0 };

export interface RelayedConnectionOptions {
  readonly local: LocalConnection;
  readonly transferId: number;
  readonly isInitiator: boolean;
  readonly onSentAll: () => void;
  readonly onBroken: (reason: string) => void;
}

export interface RelayCounters extends TranscoderCounters {
  readonly encoded: boolean;
  /** What `sentBytes` took on the link, including framing and retransmissions. */
  readonly wireBytes: number;
}

export class RelayedConnection {
  readonly #options: RelayedConnectionOptions;
  #transcoder: Transcoder | null = null;
  #receiver: ByteReceiver | null = null;
  #sender: ByteSender | null = null;
  #inspectedOutputFd: number | null = null;
  /**
   * How far the migration has got, inferred from the destination QEMU's replies. Used only when the
   * stream is not re-encoded. Null until the first reply.
   */
  #stageFromReplies: RelayStage | null = null;
  /**
   * How many parts must still finish before the connection may close: the sender, and the reader
   * that inspects the destination's replies, if there is one.
   */
  #unfinishedDirectionCount = 1;

  constructor(options: RelayedConnectionOptions) {
    this.#options = options;
  }

  /**
   * Starts writing the peer's data to the local socket. Call it before `send`. Both throw a
   * `DwcpError` if the link or the host is out of resources.
   */
  receive(link: BulkLink, isEncoded: boolean): void {
    const { local, transferId, isInitiator, onBroken } = this.#options;
    if (local.outputInspector !== undefined) {
      this.#inspectedOutputFd = local.tap('fromProgram', local.outputInspector, (reason) => {
        if (reason !== null) onBroken(reason);
      });
    }
    if (isEncoded)
      this.#transcoder = local.startTranscoder(this.#inspectedOutputFd ?? local.fd, onBroken);
    const fd = this.#transcoder?.fd ?? (isInitiator ? this.#inspectRepliesForStage() : local.fd);
    const transferParameters = {
      transferId,
      epoch: isInitiator ? RETURN_DIRECTION : FORWARD_DIRECTION,
      windowBytes: WINDOW_BYTES,
    };
    this.#receiver = link.receiveBytes({ ...transferParameters, connectPath: fd }, (event) => {
      if (event.type === 'failed') onBroken(event.error.message);
    });
  }

  send(link: BulkLink): void {
    const { local, transferId, isInitiator, onBroken } = this.#options;
    const fd = this.#transcoder?.fd ?? this.#inspectedOutputFd ?? local.fd;
    if (this.#receiver === null || fd < 0) return;
    const transferParameters = {
      transferId,
      epoch: isInitiator ? FORWARD_DIRECTION : RETURN_DIRECTION,
      windowBytes: WINDOW_BYTES,
    };
    const sendOptions = { ...transferParameters, listenPath: fd, isAlreadyEncoded: true };
    this.#sender = link.sendBytes(sendOptions, (event) => {
      if (event.type === 'drained') this.#finishDirection();
      if (event.type === 'failed') onBroken(event.error.message);
    });
  }

  /** The connection's byte counts and migration stage. Do not call it after `close`. */
  counters(): RelayCounters {
    const { localBytes: sentBytes = 0, wireBytes = 0 } = this.#sender?.counters() ?? {};
    if (this.#transcoder !== null) {
      return { encoded: true, wireBytes, ...this.#transcoder.counters() };
    }
    const receivedBytes = this.#receiver?.counters().localBytes ?? 0;
    // Decide whether migration data has started to flow. On the side where the program connected,
    // received bytes do not count, because they may be only the listener's greeting.
    const streamedBytes = this.#options.isInitiator ? 0 : receivedBytes;
    const stage = this.#stageFromReplies ?? (sentBytes + streamedBytes === 0 ? 'silent' : 'stream');
    return { encoded: false, wireBytes, stage, sentBytes, receivedBytes, ...ZERO_SAVINGS_COUNTERS };
  }

  close(): void {
    this.#sender?.close();
    this.#receiver?.close();
    this.#transcoder?.close();
    this.#options.local.close();
  }

  #inspectRepliesForStage(): number {
    const { local, onBroken } = this.#options;
    const parseStage = createStreamParser(parseNbdHandshake());
    const inspect: DataInspector = (piece, pass) => {
      this.#stageFromReplies = parseStage(piece) ?? this.#stageFromReplies ?? 'handshake';
      pass(null);
    };
    this.#unfinishedDirectionCount += 1;
    return local.tap('toProgram', inspect, (reason) =>
      reason === null ? this.#finishDirection() : onBroken(reason),
    );
  }

  #finishDirection(): void {
    this.#unfinishedDirectionCount -= 1;
    if (this.#unfinishedDirectionCount === 0) this.#options.onSentAll();
  }
}
