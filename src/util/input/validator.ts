/**
 * Input validation shared by the library, the admin service, the configuration and the wire. A form
 * accepts the usual ways to write a value and refuses the rest.
 */
import { DwcpError, type ErrorCode } from '../errors.ts';

export interface Validator<T> {
  /** Describes the valid values for error messages, so as to complete "It must be ...". */
  readonly allowed: string;
  /** Returns the parsed value, or null for invalid input. */
  readonly read: (value: unknown) => T | null;
  /** The value may hold passwords, so no message repeats it. */
  readonly isSecret?: boolean;
}

const FORMATTED_LENGTH_MAX = 60;

/**
 * Parses `value` with `validator`. If it is invalid, throws a `DwcpError` that names `what`, the value
 * and what is allowed.
 */
export function validateInput<T>(
  validator: Validator<T>,
  what: string,
  value: unknown,
  code: ErrorCode = 'ERR_DWCP_USAGE',
): T {
  const result = validator.read(value);
  if (result !== null) return result;
  throw new DwcpError(code, describeInvalid(what, value, validator.isSecret), {
    hint: `It must be ${validator.allowed}.`,
  });
}

export function describeInvalid(what: string, value: unknown, isSecret = false): string {
  if (value === undefined) return `${what} is missing`;
  return isSecret ? `${what} is not valid` : `${what} cannot be ${formatValue(value)}`;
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

export const record: Validator<Readonly<Record<string, unknown>>> = {
  allowed: 'an object',
  read: (value) => {
    const isRecord = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isRecord ? (value as Readonly<Record<string, unknown>>) : null;
  },
};

export const callable: Validator<unknown> = {
  allowed: 'a function',
  read: (value) => (typeof value === 'function' ? value : null),
};

export const list: Validator<readonly unknown[]> = {
  allowed: 'a list',
  read: (value) => (Array.isArray(value) ? value : null),
};

export function listOf<T>({ allowed, read }: Validator<T>): Validator<readonly T[]> {
  return {
    allowed: `a list in which each item is ${allowed}`,
    read: (value) => {
      const items = list.read(value)?.map(read) ?? [null];
      return items.includes(null) ? null : (items as readonly T[]);
    },
  };
}
