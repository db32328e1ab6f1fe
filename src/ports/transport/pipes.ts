/**
 * Byte transfers whose two ends are in the agents' own processes. A pipe has no end-of-file: its
 * users agree on its length themselves. No callback runs inside a call, or after `close`.
 */
import type { DwcpError } from '../../util/errors.ts';
import type { TransferIdentity } from './transfers.ts';

export interface PipeOptions extends TransferIdentity {
  /** The most bytes that the writer keeps unacknowledged, and that the reader keeps unread. */
  readonly windowBytes: number;
  /** A writer gets `ERR_DWCP_PROTOCOL` if the reader has closed its end. */
  readonly onFailure: (error: DwcpError) => void;
}

export interface PipeWriter {
  /** `done` runs once the bytes were copied, and never if the pipe fails. One write at a time. */
  write(pieces: readonly Uint8Array[], done: () => void): void;
  /** Discards the bytes that have not arrived yet. Idempotent. */
  close(): void;
}

/** Takes the next bytes, and may keep them. Returning false pauses the pipe until `resume`. */
export type PipeListener = (bytes: Uint8Array) => boolean;

export interface PipeReader {
  resume(): void;
  close(): void;
}
