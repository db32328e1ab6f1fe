/** One bug, planted by a patch of the shipped sources: `bugs/<id>.patch`, or `mistakes/<id>.patch`. */
export interface Bug {
  readonly id: string;
  readonly story: string;
  /** The place where the bug really happened, or was found to be possible. */
  readonly source: string;
  /** The campaign that has to find it, as it runs for clean code. */
  readonly scenario: string;
  /** The checkers expected to catch the bug; empty for any. A catch by another counts, and is reported as a surprise. */
  readonly checkers: readonly string[];
}
