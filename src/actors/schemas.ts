/** The basic schemas for data from peers, from disk and from callers. */

import { z } from 'zod';
import type { Lease } from '../ports/lease.ts';
import { isClusterId } from '../protocols/ownership/upgrade.ts';
import { DwcpError } from '../util/errors.ts';
import { isGuestName, isNodeId } from '../util/input/name.ts';

export const text = z.string().max(4_000);

export const name = text.min(1);

export const vmNameSchema = name.refine(isGuestName);

export const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER);

export const leaseSchema: z.ZodType<Lease> = z.object({
  name: z.string().refine(isNodeId),
  token: z.int().min(0),
  cluster: z.string().refine(isClusterId),
});

/** A field that may be absent. In a decoded protobuf message it is null then. */
export function optional<T>(schema: z.ZodType<T>): z.ZodOptional<z.ZodType<T | undefined>> {
  return z.preprocess((value) => value ?? undefined, schema.optional()).optional();
}

/**
 * Validates `input` against the schema. Throws `ERR_DWCP_USAGE`, naming `what` and the first invalid
 * field.
 */
export function validate<T>(schema: z.ZodType<T>, input: unknown, what: string, hint: string): T {
  const result = schema.safeParse(input);
  if (result.success) return result.data;
  const issue = result.error.issues[0];
  const messageParts = [what, issue?.path.join('.'), issue?.message].filter(Boolean);
  throw new DwcpError('ERR_DWCP_USAGE', messageParts.join(': '), { hint });
}
