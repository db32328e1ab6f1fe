/** Helpers for the message classes of `#wire`. */

interface MessageClass<Encodable, Decoded> {
  encode(message: Encodable): { finish(): Uint8Array };
  decode(bytes: Uint8Array): Decoded;
}

/** Returns null if the bytes are not a message of this type. */
export function tryDecode<T>(type: MessageClass<never, T>, bytes: Uint8Array): T | null {
  try {
    return type.decode(bytes);
  } catch {
    return null;
  }
}

/** The message as a peer would receive it, with a default for each absent field. */
export function asReceived<E, T>(type: MessageClass<E, T>, message: NoInfer<E>): T {
  return type.decode(type.encode(message).finish());
}
