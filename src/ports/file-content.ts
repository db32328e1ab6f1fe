/** What one host tells another about a file, so that they can compare it. */
export interface FileFingerprint {
  /** A hash of the size and of some blocks, which tells most different files apart. */
  readonly samples: string;
  /** Equal on two hosts only if they see the very same file. Null for a device. */
  readonly stamp: string | null;
  /** A hash of every byte. Null for a large file that was not read. */
  readonly digest: string | null;
}
