/**
 * Validates numbers, sizes, booleans and keywords. Numeric text is accepted, for environment
 * variables.
 */
import { parseBytes } from '../units.ts';
import type { Validator } from './validator.ts';

export interface Range {
  readonly min: number;
  readonly max: number;
  readonly multipleOf?: number;
}

export function integerInRange({ min, max, multipleOf = 1 }: Range): Validator<number> {
  const step = multipleOf === 1 ? '' : `, in steps of ${multipleOf}`;
  return {
    allowed: `a whole number from ${min} to ${max}${step}`,
    read: (value) => {
      const number = toNumberOrNaN(value);
      const fits = Number.isSafeInteger(number) && number >= min && number <= max;
      return fits && number % multipleOf === 0 ? number : null;
    },
  };
}

export function numberInRange({ min, max }: Range): Validator<number> {
  return {
    allowed: `a number from ${min} to ${max}`,
    read: (value) => {
      const number = typeof value === 'string' && value.trim() !== '' ? Number(value) : value;
      const fits = typeof number === 'number' && number >= min && number <= max;
      return fits ? number : null;
    },
  };
}

/** Bytes, or bytes per second, as a number or as people write them: `512MiB`, `1Gbit/s`. */
export function byteAmount(allowed: string, range: Range): Validator<number> {
  const { read } = integerInRange(range);
  return {
    allowed,
    read: (value) => read(typeof value === 'string' ? parseBytesOrNaN(value) : value),
  };
}

/** Accepts one of the keywords in any letter case, and returns its canonical spelling. */
export function keyword<W extends string>(keywords: readonly W[]): Validator<W> {
  return {
    allowed: keywords.length === 1 ? `${keywords[0]}` : `one of: ${keywords.join(', ')}`,
    read: (value) => {
      const text = typeof value === 'string' ? value.trim().toLowerCase() : null;
      return keywords.find((each) => each.toLowerCase() === text) ?? null;
    },
  };
}

export const flag: Validator<boolean> = {
  allowed: 'true or false',
  read: (value) => (typeof value === 'boolean' ? value : (BOOLEAN_BY_TEXT.get(value) ?? null)),
};

const BOOLEAN_BY_TEXT: ReadonlyMap<unknown, boolean> = new Map([
  ['true', true],
  ['false', false],
]);

/** Accepts a value that either validator accepts. If both do, the first one's result is used. */
export function either<A, B>(one: Validator<A>, other: Validator<B>): Validator<A | B> {
  return {
    allowed: `${one.allowed}, or ${other.allowed}`,
    read: (value) => one.read(value) ?? other.read(value),
  };
}

function toNumberOrNaN(value: unknown): number {
  const isNumeral = typeof value === 'string' && /^\s*[+-]?\d+\s*$/.test(value);
  if (isNumeral) return Number(value);
  return typeof value === 'number' ? value : Number.NaN;
}

function parseBytesOrNaN(text: string): number {
  try {
    return parseBytes(text);
  } catch {
    return Number.NaN;
  }
}
