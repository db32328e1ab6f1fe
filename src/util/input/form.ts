/**
 * Input validation shared by the library, the admin service, the configuration and the wire. A form
 * accepts the usual ways to write a value and refuses the rest.
 */
import { DwcpError, type ErrorCode } from '../errors.ts';

export interface Form<T> {
  /** Describes the valid values for error messages, so as to complete "It must be ...". */
  readonly allowed: string;
  /** Returns the parsed value, or null for invalid input. */
  readonly read: (value: unknown) => T | null;
  /** The value may hold passwords, so no message repeats it. */
  readonly isSecret?: boolean;
}

const SHOWN_MAX = 60;

/**
 * Parses `value` with `form`. If it is invalid, throws a `DwcpError` that names `what`, the value
 * and what is allowed.
 */
export function accept<T>(
  form: Form<T>,
  what: string,
  value: unknown,
  code: ErrorCode = 'ERR_DWCP_USAGE',
): T {
  const result = form.read(value);
  if (result !== null) return result;
  throw new DwcpError(code, complaintAbout(what, value, form.isSecret), {
    hint: `It must be ${form.allowed}.`,
  });
}

export function complaintAbout(what: string, value: unknown, isSecret = false): string {
  if (value === undefined) return `${what} is missing`;
  return isSecret ? `${what} is not valid` : `${what} cannot be ${shown(value)}`;
}

/** A value as a one-line literal for an error message, cut to a bounded length. */
export function shown(value: unknown): string {
  const text = typeof value === 'string' ? JSON.stringify(value) : plain(value);
  return text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX).replace(/\p{Cs}$/u, '')}...` : text;
}

function plain(value: unknown): string {
  const isObject = typeof value === 'object' && value !== null;
  try {
    return isObject ? JSON.stringify(value) : String(value);
  } catch {
    return 'an object'; // A circular object, for example.
  }
}

export const record: Form<Readonly<Record<string, unknown>>> = {
  allowed: 'an object',
  read: (value) => {
    const isRecord = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isRecord ? (value as Readonly<Record<string, unknown>>) : null;
  },
};

export const callable: Form<unknown> = {
  allowed: 'a function',
  read: (value) => (typeof value === 'function' ? value : null),
};

export const list: Form<readonly unknown[]> = {
  allowed: 'a list',
  read: (value) => (Array.isArray(value) ? value : null),
};

export function listOf<T>({ allowed, read }: Form<T>): Form<readonly T[]> {
  return {
    allowed: `a list in which each item is ${allowed}`,
    read: (value) => {
      const items = list.read(value)?.map(read) ?? [null];
      return items.includes(null) ? null : (items as readonly T[]);
    },
  };
}
