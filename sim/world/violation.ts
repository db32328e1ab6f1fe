/** A checker's finding, which ends the run. */
export interface Violation {
  /** The checker's name. A shrunk plan has to fail the same checker. */
  readonly checker: string;
  readonly message: string;
  readonly atUs: number;
  readonly details: unknown;
}

/**
 * Checks a run after every event, at the end, or both. Any result other than null is a violation.
 */
export interface Checker<W> {
  readonly name: string;
  readonly onEvent?: (world: W) => Finding | null;
  readonly audit?: (world: W) => Finding | null;
}

/** What a checker found wrong. */
export interface Finding {
  readonly message: string;
  readonly details?: unknown;
}
