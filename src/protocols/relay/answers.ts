/**
 * Byte-wise parsers for the destination QEMU's replies: the NBD handshake of a disk connection, and
 * the return path of the migration stream.
 */
import type { RelayStage } from '../../ports/local-sockets.ts';

/** A parser as a generator. It receives one byte per `next` call, so it needs no buffer. */
type ByteParser<Result> = Generator<void, Result, number>;

const NBD_GREETING = new TextEncoder().encode('NBDMAGICIHAVEOPT');
const NBD_REPLY_MAGIC = [0x00, 0x03, 0xe8, 0x89, 0x04, 0x55, 0x65, 0xa9];
const [NBD_OPT_STARTTLS, NBD_OPT_GO, NBD_REP_ACK] = [5, 7, 1];
const [RETURN_PATH_SHUT, RETURN_PATH_PONG, RETURN_PATH_SWITCHOVER_ACK] = [1, 2, 7];
/**
 * The value of the ping that QEMU sends when a migration starts. Post-copy pings use higher ones.
 */
const OPENING_PING_VALUE = 1;

/**
 * Returns a function that feeds pieces of a stream to `reader`. It returns the reader's result
 * once, and null otherwise.
 */
export function createStreamParser<Result>(
  reader: ByteParser<Result>,
): (piece: Uint8Array) => Result | null {
  let step = reader.next();
  return (piece) => {
    if (step.done) return null;
    for (const byte of piece) {
      step = reader.next(byte);
      if (step.done) return step.value;
    }
    return null;
  };
}

/**
 * Parses an NBD server's handshake. Returns `disk` at its end, or `stream` on TLS or another
 * protocol.
 */
export function* parseNbdHandshake(): ByteParser<RelayStage> {
  if (!(yield* consumeExpectedBytes(NBD_GREETING))) return 'stream';
  yield* readBigEndian(2);
  while (yield* consumeExpectedBytes(NBD_REPLY_MAGIC)) {
    const [option, type] = [yield* readBigEndian(4), yield* readBigEndian(4)];
    for (let remaining = yield* readBigEndian(4); remaining > 0; remaining -= 1) yield;
    if (type === NBD_REP_ACK && option === NBD_OPT_GO) return 'disk';
    if (type === NBD_REP_ACK && option === NBD_OPT_STARTTLS) break;
  }
  return 'stream';
}

/**
 * Parses the destination QEMU's replies, and returns true at the last byte of its success message
 * (SHUT with value 0). Until that byte arrives, the migration can still be refused and the source
 * resumes its VM. Returns false at any message that plain pre-copy does not use: in post-copy the
 * VM has already left the source, so a refusal would lose it.
 */
export function* parseUntilMigrationSuccess(): ByteParser<boolean> {
  for (;;) {
    const [type, bytes] = [yield* readBigEndian(2), yield* readBigEndian(2)];
    if (type === RETURN_PATH_SWITCHOVER_ACK && bytes === 0) continue;
    if (bytes !== 4) return false;
    const value = yield* readBigEndian(bytes);
    if (type !== RETURN_PATH_PONG || value !== OPENING_PING_VALUE)
      return type === RETURN_PATH_SHUT && value === 0;
  }
}

function* consumeExpectedBytes(bytes: Iterable<number>): ByteParser<boolean> {
  for (const byte of bytes) if ((yield) !== byte) return false;
  return true;
}

function* readBigEndian(bytes: number): ByteParser<number> {
  let value = 0;
  for (let at = 0; at < bytes; at += 1) value = value * 256 + (yield);
  return value;
}
