/**
 * The parts of the hypervisor interface that only QEMU's migration stream needs: a return path from
 * destination to source, a notification of the stream's end, and post-copy. A hypervisor without
 * such a stream ignores these options and lacks these capabilities.
 */
import type { Completion } from '../../util/errors.ts';

export interface StreamSourceOptions {
  /** Both ends get ready for post-copy; default false. */
  readonly mayPostcopy?: boolean;
  /** Why the previous attempt at this migration failed with `StartOverError`, if it did. */
  readonly startOverReason?: string;
  /**
   * Called when the paused VM's process has written all its state. It may then be frozen while the destination still
   * loads. Never called for a stream that passes through unparsed.
   */
  readonly onWritten: () => void;
}

export interface StreamDestinationOptions {
  /** Whether the destination must prepare for post-copy; default false. */
  readonly mayPostcopy?: boolean;
  /**
   * Receives the destination QEMU's return-path bytes, at most 64 KiB per call. The session carries them in order over
   * the control channel to {@link ReturnPathSource.writeReturn}.
   */
  readonly onReturnPathBytes: (bytes: Uint8Array) => void;
}

/** The VM's RAM travels in QEMU's migration stream. */
export interface StreamedMemory {
  /** Why it does not take the direct path. */
  readonly reason: string | null;
  /**
   * True if the destination QEMU loads the pages itself, so that they cannot be read back. Memory is
   * then by default compared before the VM resumes, if that fits into the allowed downtime.
   */
  readonly comparesBefore: boolean;
  /** Describes any memory that `digests` does not cover. The migration then counts as unverified. */
  readonly uncompared: string | null;
}

export interface ReturnPathSource {
  writeReturn(bytes: Uint8Array): void;
}

export interface PostcopySource {
  /** QEMU may leave writes out, which nothing would detect after post-copy. */
  readonly mayMissWrites: boolean;
  /**
   * Pauses the VM before post-copy, in place of `stopAndCopy` and the freeze. Only `abort` resumes it.
   * The QEMU process is not frozen, because it must still send pages.
   */
  stopForPostcopy(done: Completion<void>): void;
  /**
   * Sends the device state and then the pages, while the destination runs the VM. Irreversible, so the commit must
   * already be applied. Completes when the last page has arrived.
   */
  sendRemainingPages(done: Completion<void>): void;
}

export interface PostcopyGuest {
  /** Whether the VM's last page has reached the destination. The QEMU on either host knows. */
  isTransferComplete(done: Completion<boolean>): void;
}
