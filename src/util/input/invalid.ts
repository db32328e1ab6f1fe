/** The words of an error about invalid input. It loads no zod, so that `dwcp --help` may import it. */
import { DwcpError, type ErrorCode } from '../errors.ts';

const FORMATTED_LENGTH_MAX = 60;

/** `allowed` completes "It must be ...". */
export function invalidValueError(
  what: string,
  value: unknown,
  allowed: string,
  code: ErrorCode = 'ERR_DWCP_USAGE',
): DwcpError {
  return new DwcpError(code, describeInvalid(what, value), { hint: `It must be ${allowed}.` });
}

export function describeInvalid(what: string, value: unknown): string {
  return value === undefined ? `${what} is missing` : `${what} cannot be ${formatValue(value)}`;
}

/** A value as a one-line literal for an error message, cut to a bounded length. */
export function formatValue(value: unknown): string {
  const text = typeof value === 'string' ? JSON.stringify(value) : stringifyValue(value);
  return text.length > FORMATTED_LENGTH_MAX
    ? `${text.slice(0, FORMATTED_LENGTH_MAX).replace(/\p{Cs}$/u, '')}...`
    : text;
}

function stringifyValue(value: unknown): string {
  const isObject = typeof value === 'object' && value !== null;
  try {
    return isObject ? JSON.stringify(value) : String(value);
  } catch {
    return 'an object'; // A circular object, for example.
  }
}
