/** Validates the arguments of `node.documents`, which may come from plain JavaScript. */
import type { CallOptions, Lease } from '../../../api.ts';
import { utf8Length } from '../../../protocols/ownership/bytes.ts';
import { isClusterId } from '../../../protocols/ownership/upgrade.ts';
import { nodeId } from '../../../util/input/name.ts';
import { record, type Validator, validateInput } from '../../../util/input/validator.ts';
import { validateCallOptions } from '../call-options.ts';

const DEFAULT_TIMEOUT_MS = 10_000;
const NAME_BYTES_MAX = 255;

export const collectionNameValidator: Validator<string> = {
  allowed: '1 to 63 letters, digits, ".", "-" and "_", starting with a letter or digit',
  read: nodeId.read,
};

export const documentNameValidator: Validator<string> = {
  allowed: `a string of 1 to ${NAME_BYTES_MAX} bytes in UTF-8, without lone surrogates`,
  read: (value) => {
    const isText = typeof value === 'string' && value !== '' && !/\p{Cs}/u.test(value);
    return isText && utf8Length(value) <= NAME_BYTES_MAX ? value : null;
  },
};

const parseFunctionValidator: Validator<unknown> = {
  allowed: 'a function that returns the value or throws',
  read: (value) => (typeof value === 'function' ? value : null),
};

const revision: Validator<number> = {
  allowed: "a document's revision, or 0 if the document must not exist",
  read: (value) => (Number.isSafeInteger(value) && Number(value) >= 0 ? Number(value) : null),
};

const lease: Validator<Lease> = {
  allowed: 'the lease that node.elect passed to its callback, or a copy of it',
  read: (value) => {
    const { name, token, cluster } = record.read(value) ?? {};
    const hasValidName = typeof name === 'string' && collectionNameValidator.read(name) !== null;
    const hasValidClusterId = typeof cluster === 'string' && isClusterId(cluster);
    return hasValidName && hasValidClusterId && revision.read(token) !== null
      ? (value as Lease)
      : null;
  },
};

const writeOptionNameValidator: Validator<unknown> = {
  allowed: 'ifRevision, ifHeld, signal or timeoutMs',
  read: (key) => (key === 'signal' || key === 'timeoutMs' ? key : null),
};

export function validateCollectionArguments(name: unknown, options: unknown): void {
  validateInput(collectionNameValidator, 'the name of a collection', name);
  validateInput(
    parseFunctionValidator,
    `"parse" of the collection "${name}"`,
    record.read(options)?.['parse'],
  );
}

export function validateDocumentName(name: unknown): string {
  return validateInput(documentNameValidator, 'the name of a document', name);
}

export function validateReadOptions(options: unknown): CallOptions {
  return validateCallOptions(options, DEFAULT_TIMEOUT_MS);
}

export function validateWriteOptions(
  options: unknown = {},
): CallOptions & { ifRevision: number | null; ifHeld: Lease | null } {
  // A misspelt `ifRevision` would silently make the write unconditional.
  const { ifRevision, ifHeld, ...others } = validateInput(record, 'the options', options);
  for (const key of Object.keys(others))
    validateInput(writeOptionNameValidator, 'an option of a write', key);
  return {
    ...validateReadOptions(others),
    ifRevision: ifRevision === undefined ? null : validateInput(revision, 'ifRevision', ifRevision),
    ifHeld: ifHeld === undefined ? null : validateInput(lease, 'ifHeld', ifHeld),
  };
}
