/** Validates the arguments of `node.documents`, which may come from plain JavaScript. */

import { z } from 'zod';
import type { CallOptions, Lease } from '../../../api.ts';
import { fitsIntoBatch } from '../../../protocols/ownership/collections/call-queue.ts';
import { isNodeId } from '../../../util/input/name.ts';
import { callable, described } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { utf8Length } from '../../../util/utf8.ts';
import {
  CALL_OPTIONS,
  GUARD_OPTIONS,
  refuseUndefinedGuard,
  validateCallOptions,
} from '../call-options.ts';
import { PreparedWrite } from './calls.ts';
import { transactionTooLargeError } from './errors.ts';

const DEFAULT_TIMEOUT_MS = 10_000;
const NAME_BYTES_MAX = 255;

export const collectionName = z.custom<string>(
  isNodeId,
  '1 to 63 letters, digits, ".", "-" and "_", starting with a letter or digit',
);

export const documentName = z
  .string(`a string of 1 to ${NAME_BYTES_MAX} bytes in UTF-8, without lone surrogates`)
  .refine((name) => /^\P{Cs}+$/u.test(name) && utf8Length(name) <= NAME_BYTES_MAX);

const parseFunction = described('a function that returns the value or throws', callable);

const revision = z.int("a document's revision, or 0 if the document must not exist").min(0);

const prefix = z.string('the beginning of the names').default('');

/** These are strict, because a misspelt condition would silently make the write unconditional. */
const conditionSchema = z.strictObject({ ifRevision: revision.optional() });
const commitOptionsSchema = z.strictObject(GUARD_OPTIONS);
const writeOptionsSchema = conditionSchema.extend(GUARD_OPTIONS);

const listOptionsSchema = z.strictObject({ prefix, ...CALL_OPTIONS });
const watchOptionsSchema = z.strictObject({
  prefix,
  after: z.int('the "at" of a change, or a revision').min(0).optional(),
});

const writesSchema = z
  .array(z.instanceof(PreparedWrite, { error: 'a result of write()' }), 'an array')
  .min(1, 'at least one write')
  .refine(
    (writes) => new Set(writes.map(({ change }) => change.key)).size === writes.length,
    'writes of different documents',
  );

export function validateCollectionArguments(name: unknown, options: unknown): void {
  validateInput(collectionName, 'the name of a collection', name);
  validateInput(parseFunction, `"parse" of the collection "${name}"`, Object(options).parse);
}

export function validateDocumentName(name: unknown): string {
  return validateInput(documentName, 'the name of a document', name);
}

export function validateReadOptions(options: unknown): CallOptions {
  return validateCallOptions(options, DEFAULT_TIMEOUT_MS);
}

export function validateWriteOptions(
  options: unknown = {},
): CallOptions & { ifRevision: number | null; ifHeld: Lease | null } {
  refuseUndefinedGuard(options);
  const accepted = validateInput(writeOptionsSchema, 'the options of a write', options);
  const { ifRevision = null, ifHeld = null, signal, timeoutMs = DEFAULT_TIMEOUT_MS } = accepted;
  return { ifRevision, ifHeld, signal, timeoutMs };
}

export function validateCondition(options: unknown = {}): number | null {
  return validateInput(conditionSchema, 'the options of a write', options).ifRevision ?? null;
}

export function validateTransaction(writes: unknown): readonly PreparedWrite[] {
  const accepted = validateInput(writesSchema, 'the writes of a commit', writes);
  if (!fitsIntoBatch(accepted.map(({ change }) => change))) throw transactionTooLargeError();
  return accepted;
}

export function validateCommitOptions(
  options: unknown = {},
): CallOptions & { ifHeld: Lease | null } {
  refuseUndefinedGuard(options);
  const accepted = validateInput(commitOptionsSchema, 'the options of a commit', options);
  const { ifHeld = null, signal, timeoutMs = DEFAULT_TIMEOUT_MS } = accepted;
  return { ifHeld, signal, timeoutMs };
}

export function validateListOptions(options: unknown = {}): CallOptions & { prefix: string } {
  const accepted = validateInput(listOptionsSchema, 'the options of the call', options);
  return { ...accepted, timeoutMs: accepted.timeoutMs ?? DEFAULT_TIMEOUT_MS };
}

export function validateWatchOptions(options: unknown = {}): z.infer<typeof watchOptionsSchema> {
  return validateInput(watchOptionsSchema, 'the options of a watch', options);
}
