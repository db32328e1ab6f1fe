/** What the source's state machines of both drivers ask of the carrier of QEMU's stream. */

export type DrainEffect =
  /** Answered with `drained` once every byte read from QEMU has reached the destination. */
  | { readonly type: 'drain' }
  /** The switchover has begun, so no drain may hold QEMU back any more. */
  | { readonly type: 'readToEnd' };
