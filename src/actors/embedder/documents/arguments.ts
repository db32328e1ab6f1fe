/** Validates the arguments of `node.documents`, which may come from plain JavaScript. */
import { z } from 'zod';
import type { CallOptions, Lease } from '../../../api.ts';
import { utf8Length } from '../../../protocols/ownership/bytes.ts';
import { isClusterId } from '../../../protocols/ownership/upgrade.ts';
import { isNodeId } from '../../../util/input/name.ts';
import { callable, described } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { CALL_OPTIONS, validateCallOptions } from '../call-options.ts';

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

/** Strict, because a misspelt `ifRevision` would silently make the write unconditional. */
const writeOptionsSchema = z.strictObject({
  ifRevision: revision.optional(),
  ifHeld: described(
    'the lease that node.elect passed to its callback, or a copy of it',
    z.object({ name: collectionName, token: revision, cluster: z.string().refine(isClusterId) }),
  ).optional(),
  ...CALL_OPTIONS,
});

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
  const accepted = validateInput(writeOptionsSchema, 'the options of a write', options);
  const { ifRevision = null, ifHeld = null, signal, timeoutMs = DEFAULT_TIMEOUT_MS } = accepted;
  return { ifRevision, ifHeld, signal, timeoutMs };
}
