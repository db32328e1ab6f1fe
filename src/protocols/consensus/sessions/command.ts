/**
 * The log encoding of a client command: its session, its sequence number, and the sequence number
 * up to which the client has received results. The encoding is canonical, because snapshots that
 * contain it are compared by digest.
 *
 *   open   00 | nonce (16 bytes, or none)
 *   run    01 | session u64 | sequence u64 | answered u64 | command...
 *   close  02 | session u64
 */
import { assert, assertSafeInteger } from '../../../util/assert.ts';

/** Opens, uses or closes a client's session. */
export type SessionCommand =
  /** The session id is this entry's log index. A client recognizes its own entry by the nonce. */
  | { readonly kind: 'open'; readonly nonce?: Uint8Array }
  | RunCommand
  | { readonly kind: 'close'; readonly session: number };

/** Runs `command` in the application once, however often it is proposed. */
export interface RunCommand {
  readonly kind: 'run';
  readonly session: number;
  /** 1, 2, 3, ... per session. */
  readonly sequence: number;
  /**
   * The client has the results of all commands up to this sequence number, and won't retry them.
   */
  readonly answeredThrough: number;
  readonly command: Uint8Array;
}

const OPEN_OPCODE = 0;
const RUN_COMMAND_OPCODE = 1;
const CLOSE_OPCODE = 2;
const U64_BYTES = 8;
const RUN_COMMAND_HEADER_BYTES = 1 + 3 * U64_BYTES;
const HIGH_WORD_FACTOR = 2 ** 32;
export const NONCE_BYTES = 16;

/** Returns the `data` to propose for a {@link SessionMachine}. */
export function encodeSessionCommand(command: SessionCommand): Uint8Array {
  if (command.kind === 'open') {
    const { nonce } = command;
    assert(nonce === undefined || nonce.length === NONCE_BYTES, 'a nonce has the right length');
    return Uint8Array.of(OPEN_OPCODE, ...(nonce ?? []));
  }
  if (command.kind === 'close') {
    const bytes = new Uint8Array(1 + U64_BYTES);
    bytes[0] = CLOSE_OPCODE;
    putU64(bytes, 1, command.session);
    return bytes;
  }
  const bytes = new Uint8Array(RUN_COMMAND_HEADER_BYTES + command.command.length);
  encodeRunCommandAt(bytes, 0, command);
  return bytes;
}

/** Writes at offset `offset`, so that commands which go to the log together can share a buffer. */
export function encodeRunCommandAt(bytes: Uint8Array, offset: number, command: RunCommand): void {
  bytes[offset] = RUN_COMMAND_OPCODE;
  putU64(bytes, offset + 1, command.session);
  putU64(bytes, offset + 9, command.sequence);
  putU64(bytes, offset + 17, command.answeredThrough);
  bytes.set(command.command, offset + RUN_COMMAND_HEADER_BYTES);
}

/** Returns null for malformed bytes. Every replica sees the same bytes and ignores them alike. */
export function decodeSessionCommand(bytes: Uint8Array): SessionCommand | null {
  switch (bytes[0]) {
    case OPEN_OPCODE:
      if (bytes.length === 1) return { kind: 'open' };
      return bytes.length === 1 + NONCE_BYTES ? { kind: 'open', nonce: bytes.subarray(1) } : null;
    case CLOSE_OPCODE: {
      const session = bytes.length === 1 + U64_BYTES ? getU64(bytes, 1) : null;
      return session === null ? null : { kind: 'close', session };
    }
    case RUN_COMMAND_OPCODE: {
      if (bytes.length < RUN_COMMAND_HEADER_BYTES) return null;
      const session = getU64(bytes, 1);
      const sequence = getU64(bytes, 9);
      const answeredThrough = getU64(bytes, 17);
      if (session === null || sequence === null || answeredThrough === null) return null;
      const command = bytes.subarray(RUN_COMMAND_HEADER_BYTES);
      return { kind: 'run', session, sequence, answeredThrough, command };
    }
    default:
      return null;
  }
}

/**
 * Returns the sequence number if `bytes` is a `run` command of `session`, without a full decode.
 */
export function peekSequence(session: number, bytes: Uint8Array): number | null {
  if (bytes[0] !== RUN_COMMAND_OPCODE || bytes.length < RUN_COMMAND_HEADER_BYTES) return null;
  return getU64(bytes, 1) === session ? getU64(bytes, 9) : null;
}

/** The bytes that a session adds to each command. */
export const SESSION_OVERHEAD_BYTES: number = RUN_COMMAND_HEADER_BYTES;

export function putU64(bytes: Uint8Array, offset: number, value: number): void {
  assertSafeInteger(value, 'a number in a session command');
  putU32(bytes, offset, Math.floor(value / HIGH_WORD_FACTOR));
  putU32(bytes, offset + 4, value);
}

/** Writes byte by byte, because creating a DataView per number costs more than the write. */
function putU32(bytes: Uint8Array, offset: number, value: number): void {
  const low = value >>> 0;
  bytes[offset] = low >>> 24;
  bytes[offset + 1] = low >>> 16;
  bytes[offset + 2] = low >>> 8;
  bytes[offset + 3] = low;
}

export function getU64(bytes: Uint8Array, offset: number): number | null {
  if (offset + U64_BYTES > bytes.length) return null;
  const value = getU32(bytes, offset) * HIGH_WORD_FACTOR + getU32(bytes, offset + 4);
  return Number.isSafeInteger(value) ? value : null;
}

function getU32(bytes: Uint8Array, offset: number): number {
  const high =
    ((bytes[offset] ?? 0) << 16) | ((bytes[offset + 1] ?? 0) << 8) | (bytes[offset + 2] ?? 0);
  return high * 256 + (bytes[offset + 3] ?? 0);
}
