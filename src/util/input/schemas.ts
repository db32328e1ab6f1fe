/**
 * The schemas of single values, shared by the library, the admin service and the configuration. Each
 * accepts the usual ways to write its value, numeric text included, for environment variables. Its
 * error message completes "It must be ...".
 */

import { z } from 'zod';
import { nullOnError } from '../errors.ts';
import { parseBytes, parseDurationMs } from '../units.ts';
import { utf8Length } from '../utf8.ts';
import { isHost, isSubnet, isWildcardAddress, splitHostPort } from './address.ts';
import { GUEST_NAME_RULE, isDiskChoice, isGuestName, isNodeId, NODE_ID_RULE } from './name.ts';
import { PARSE_OPTIONS } from './validate.ts';

interface Range {
  readonly min: number;
  readonly max: number;
  readonly multipleOf?: number;
}

const OPERATOR_NAME_BYTES_MAX = 255;

export const guestName = z.custom<string>(isGuestName, GUEST_NAME_RULE);

export const nodeId = z.custom<string>(isNodeId, NODE_ID_RULE);

/** The name of the operator who gave a command, as the replicated log records it. */
export const operatorName = z
  .string(`a name of 1 to ${OPERATOR_NAME_BYTES_MAX} bytes`)
  .refine((name) => /^\P{Cs}+$/u.test(name) && utf8Length(name) <= OPERATOR_NAME_BYTES_MAX);

/** Not empty, and without the zero byte that no kernel accepts. */
export const path = z.string('the path of a file or directory').regex(/^[^\0]+$/);

export const commandArgument = z.string('text without a zero byte').regex(/^[^\0]*$/);

export const callable = z.custom((value) => typeof value === 'function', 'a function');

/** An object that is used as it is, and not copied. */
export function withMethods(allowed: string, methods: readonly string[]): z.ZodType {
  return z.custom(
    (value) => methods.every((name) => typeof Object(value)[name] === 'function'),
    allowed,
  );
}

export const flag = z.preprocess(
  (value) => (value === 'true' || value === 'false' ? value === 'true' : value),
  z.boolean('true or false'),
);

/** Accepts one of the keywords in any letter case, and returns its canonical spelling. */
export function keyword<const W extends string>(keywords: readonly W[]): z.ZodType<W> {
  const canonical = (value: unknown): W | null => {
    const text = typeof value === 'string' ? value.trim().toLowerCase() : null;
    return keywords.find((each) => each.toLowerCase() === text) ?? null;
  };
  return z.preprocess(canonical, z.enum(keywords));
}

export function integerInRange(range: Range): z.ZodType<number> {
  const { min, max, multipleOf } = range;
  const step = multipleOf === undefined ? '' : `, in steps of ${multipleOf}`;
  return z.preprocess(
    (value) => (typeof value === 'string' && /^\s*[+-]?\d+\s*$/.test(value) ? +value : value),
    integer(`a whole number from ${min} to ${max}${step}`, range),
  );
}

/** Milliseconds, as a number or as people write a duration: `90s`, `2min`. */
export function durationMs(range: Range): z.ZodType<number> {
  const allowed = `a whole number from ${range.min} to ${range.max} milliseconds, or such a duration with its unit, as in 90s or 2min`;
  const parse = (text: string): number | null =>
    /^\s*\+?\d+\s*$/.test(text) ? Number(text) : parseDurationMs(text);
  return z.preprocess(
    (value) => (typeof value === 'string' ? parse(value) : value),
    integer(allowed, range),
  );
}

export function numberInRange({ min, max }: Range): z.ZodType<number> {
  return z.preprocess(
    (value) => (typeof value === 'string' && value.trim() !== '' ? +value : value),
    z.number(`a number from ${min} to ${max}`).min(min).max(max),
  );
}

/** Bytes, or bytes per second, as a number or as people write them: `512MiB`, `1Gbit/s`. */
export function byteAmount(allowed: string, range: Range): z.ZodType<number> {
  return z.preprocess(
    (value) => (typeof value === 'string' ? parseBytesOrNaN(value) : value),
    integer(allowed, range),
  );
}

/** Bytes per second; 0 is unlimited. */
export const bandwidth = byteAmount('a number of 0 or more, or a rate such as 100MiB/s', {
  min: 0,
  max: Number.MAX_SAFE_INTEGER,
});

export const diskChoices = z.record(
  z.string(),
  z.custom<string>(isDiskChoice, 'copy, shared, or a full path at the destination'),
);

export const port = integerInRange({ min: 0, max: 65_535 });

export const host = z
  .string('an address or the name of a host, such as 10.0.0.1, ::1 or host-a.example')
  .overwrite((text) => text.trim().replace(/^\[(.*)\]$/, '$1'))
  .refine(isHost);

/** Accepts `HOST:PORT` or `{ host, port }`. Port 0 lets the kernel choose. */
export const address = described(
  'HOST:PORT with a port from 0 to 65535, such as 10.0.0.1:7000, [::1]:7000 or host-a:7000',
  z.preprocess(
    (value) => (typeof value === 'string' ? splitHostPort(value) : value),
    z.object({ host, port }),
  ),
);

export const subnetOrOff = z
  .string('a subnet such as 10.1.0.0/24 or fd00:1::/64, or off')
  .trim()
  .refine((text) => text === 'off' || isSubnet(text));

/** An address at which others connect to a host: `HOST`, `HOST:PORT` or `{ host, port? }`. */
export const dialledAddress = described(
  'HOST or HOST:PORT at which other hosts can connect, such as 203.0.113.7 or host-a.example:7000',
  z.preprocess(
    (value) => (typeof value === 'string' ? (splitHostPort(value) ?? { host: value }) : value),
    z.object({
      host: host.refine((text) => !isWildcardAddress(text)),
      port: port.refine((number) => number !== 0).exactOptional(),
    }),
  ),
);

/**
 * Reports every flaw within a value as one issue about the whole value, which must be `allowed`. If
 * the value may hold passwords, `isSecret` keeps it out of the message.
 */
export function described<T>(
  allowed: string,
  schema: z.ZodType<T>,
  params: { readonly isSecret?: boolean } = {},
): z.ZodType<T> {
  return z.transform((input, { issues }) => {
    const result = schema.safeParse(input, PARSE_OPTIONS);
    if (!result.success) issues.push({ code: 'custom', message: allowed, input, params });
    return result.data as T;
  });
}

function integer(allowed: string, { min, max, multipleOf = 1 }: Range): z.ZodType<number> {
  const fits = (number: number): boolean =>
    number >= min && number <= max && number % multipleOf === 0;
  return z.custom<number>((value) => Number.isSafeInteger(value) && fits(Number(value)), allowed);
}

function parseBytesOrNaN(text: string): number {
  return nullOnError(() => parseBytes(text)) ?? Number.NaN;
}
