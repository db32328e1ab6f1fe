/** The destination QEMU's answers, followed byte by byte: a disk's handshake, and the return path of memory. */
import type { Stage } from '../../ports/local-sockets.ts';

/** Is given one byte with each `next`, and so keeps no buffer. */
type Reader<Result> = Generator<void, Result, number>;

const GREETING = new TextEncoder().encode('NBDMAGICIHAVEOPT');
const REPLY_MAGIC = [0x00, 0x03, 0xe8, 0x89, 0x04, 0x55, 0x65, 0xa9];
const [OPTION_STARTTLS, OPTION_GO, REPLY_ACK] = [5, 7, 1];
const [SHUT, PONG, SWITCHOVER_ACK] = [1, 2, 7];
/** Post-copy begins with pings of higher numbers. */
const OPENING_PING = 1;

/** Returns a function that takes the pieces of a stream. That function returns the reader's result once, else null. */
export function follow<Result>(reader: Reader<Result>): (piece: Uint8Array) => Result | null {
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

/** Ends with an NBD server's handshake, or where TLS or another protocol begins. */
export function* stageAfterHandshake(): Reader<Stage> {
  if (!(yield* matches(GREETING))) return 'stream';
  yield* bigEndian(2);
  while (yield* matches(REPLY_MAGIC)) {
    const [option, type] = [yield* bigEndian(4), yield* bigEndian(4)];
    for (let left = yield* bigEndian(4); left > 0; left -= 1) yield;
    if (type === REPLY_ACK && option === OPTION_GO) return 'disk';
    if (type === REPLY_ACK && option === OPTION_STARTTLS) break;
  }
  return 'stream';
}

/**
 * True at the last byte of "loaded", without which the source takes its guest back. False at any message that plain
 * pre-copy does not have: in post-copy the guest has left already, and a refusal would lose the guest.
 */
export function* reachesCommit(): Reader<boolean> {
  for (;;) {
    const [type, bytes] = [yield* bigEndian(2), yield* bigEndian(2)];
    if (type === SWITCHOVER_ACK && bytes === 0) continue;
    if (bytes !== 4) return false;
    const value = yield* bigEndian(bytes);
    if (type !== PONG || value !== OPENING_PING) return type === SHUT && value === 0;
  }
}

function* matches(bytes: Iterable<number>): Reader<boolean> {
  for (const byte of bytes) if ((yield) !== byte) return false;
  return true;
}

function* bigEndian(bytes: number): Reader<number> {
  let value = 0;
  for (let at = 0; at < bytes; at += 1) value = value * 256 + (yield);
  return value;
}
