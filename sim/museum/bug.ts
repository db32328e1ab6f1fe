/**
 * One bug, planted by patching the production sources with `bugs/<id>.patch` or
 * `mistakes/<id>.patch`.
 */
export interface Bug {
  readonly id: string;
  readonly story: string;
  /** The place where the bug really happened, or was found to be possible. */
  readonly source: string;
  /** The scenario that must find the bug, with the same settings as for unpatched code. */
  readonly scenario: string;
  /**
   * The checkers expected to catch the bug; empty means any. A catch by a different checker still
   * counts, but is reported as unexpected.
   */
  readonly checkers: readonly string[];
}
