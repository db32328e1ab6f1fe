/** Calls the embedder's message types, and turns whatever they throw into errors with a code. */
import type { MessageType } from '../../../api.ts';
import { MESSAGE_BYTES_MAX } from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatValue } from '../../../util/input/invalid.ts';

/** Throws `ERR_DWCP_USAGE` or `ERR_DWCP_LIMIT`. The result shares no memory with the embedder. */
export function encode<T>(type: MessageType<T>, value: T, what: string): Uint8Array {
  let bytes: Uint8Array;
  try {
    verify(type, value);
    bytes = type.encode(value).finish();
    if (!(bytes instanceof Uint8Array)) throw new Error('encode().finish() returned no bytes');
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', `${what} is invalid: ${describeThrown(cause)}`, {
      cause,
      hint: "It must match the actor's protobuf type.",
    });
  }
  if (bytes.length <= MESSAGE_BYTES_MAX) return Buffer.from(bytes);
  const size = `${bytes.length} bytes; at most ${MESSAGE_BYTES_MAX} are allowed`;
  throw new DwcpError('ERR_DWCP_LIMIT', `${what} has ${size}`, {
    hint: 'Use node.streams for large data.',
    isRetryable: false,
  });
}

export type Decoded<T> = { readonly value: T } | { readonly problem: string };

export function decode<T>(type: MessageType<T>, bytes: Uint8Array): Decoded<T> {
  try {
    // protobufjs returns `bytes` fields as the kind of array that it was given.
    const value = type.decode(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)) as T;
    verify(type, value);
    return { value };
  } catch (error) {
    return { problem: describeThrown(error) };
  }
}

function verify<T>(type: MessageType<T>, value: T): void {
  const problem = type.verify?.(value as object);
  if (problem) throw new Error(problem);
}

/** Describes anything that can be thrown, without throwing itself. */
export function describeThrown(thrown: unknown): string {
  try {
    return thrown instanceof Error ? String(thrown.message) : formatValue(thrown);
  } catch {
    return 'an exception that cannot be printed';
  }
}
