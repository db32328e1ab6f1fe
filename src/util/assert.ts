/**
 * Assertions that stay on in production. A failure is a bug of ours, never bad input:
 * bad input gets a {@link DwcpError} with a code.
 */
export class AssertionError extends Error {
  override readonly name = 'AssertionError';
}

/** Throws {@link AssertionError} unless `condition` holds. `message` says what was expected. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** For the `default` of an exhaustive switch: a compile error when a case is missing. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${JSON.stringify(value)}`);
}

/**
 * Asserts that a number is a non-negative safe integer. Numbers are passed to native code as
 * doubles, which silently lose precision above 2^53.
 */
export function assertSafeInteger(value: number, name: string): void {
  assert(Number.isSafeInteger(value) && value >= 0, `${name} must be a safe integer, got ${value}`);
}
