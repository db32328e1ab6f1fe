/** Follows where a guest writes, so that hosts can tell whether a volume has its last writes. */
import type { Completion } from '../util/errors.ts';
import type { OpenImage } from './ownership/history.ts';

export interface LastWrites {
  /** Of a few written blocks, in the file. */
  readonly offsets: readonly number[];
  /** False if the guest may have written, and none of these blocks is known to be recent. */
  readonly areKnown: boolean;
}

/** What it has learned outlasts the VM's process. */
export interface WriteWatch {
  /** Call it regularly while the VM runs. */
  poll(images: readonly OpenImage[]): void;
  lastWritesTo(file: string): LastWrites;
}

/** What QEMU knows of the writes to a file since it opened it. */
export interface WrittenFile {
  readonly file: string;
  readonly isDevice: boolean;
  readonly wasWritten: boolean;
  /** Where the highest write ended. 0 if unknown. */
  readonly highestEndBytes: number;
  /** 0 if none is set. */
  readonly thresholdBytes: number;
}

/** A write has ended `excessBytes` above the file's threshold, which QEMU has then removed. */
export interface ExceededThreshold {
  readonly file: string;
  readonly thresholdBytes: number;
  readonly excessBytes: number;
}

/** QEMU's write thresholds, through its monitor or through libvirt. */
export interface WriteThresholds {
  /** QEMU examines every image for this, and stalls on one that hangs. */
  describe(done: Completion<readonly WrittenFile[]>): void;
  /** For a file of the last `describe`. */
  set(file: string, thresholdBytes: number, done: Completion<unknown>): void;
  onExceeded(listener: (event: ExceededThreshold) => void): void;
}
