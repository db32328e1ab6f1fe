/** Turns a zod issue into a message with the key's path, the wrong value and the allowed values. */
import { z } from 'zod';
import { describeInvalid } from '../util/input/validator.ts';

export interface ConfigIssue {
  readonly message: string;
  readonly hint: string;
}

export function explainIssue(
  issue: z.core.$ZodIssue,
  schema: z.ZodType,
  document: unknown,
): ConfigIssue {
  const path = issue.path.join('.');
  const location = path === '' ? 'the top level' : path;
  if (issue.code === 'unrecognized_keys') {
    const keys = issue.keys.map((key) => [...issue.path, key].join('.')).join(', ');
    return {
      message: `unknown key ${keys}`,
      hint: `Allowed at ${location}: ${describeAllowedKeys(schema, issue.path)}.`,
    };
  }
  const value = issue.path.reduce<unknown>((current, key) => {
    return (current as Readonly<Record<PropertyKey, unknown>> | undefined)?.[key];
  }, document);
  const isSecret = issue.code === 'custom' && issue.params?.['isSecret'] === true;
  const message = describeInvalid(path, value, isSecret);
  return { message, hint: `${path} must be ${describeAllowedValues(issue)}.` };
}

const TYPE_DESCRIPTIONS: ReadonlyMap<string, string> = new Map([
  ['object', 'a map of keys'],
  ['record', 'a map of keys'],
  ['array', 'a list'],
  ['string', 'text'],
]);

function describeAllowedValues(issue: z.core.$ZodIssue): string {
  switch (issue.code) {
    case 'invalid_type':
      return TYPE_DESCRIPTIONS.get(issue.expected) ?? issue.expected;
    case 'too_big':
      return `a list of at most ${issue.maximum}`;
    default:
      return issue.message;
  }
}

function describeAllowedKeys(schema: z.ZodType, path: readonly PropertyKey[]): string {
  let current: unknown = schema;
  for (const key of path) {
    current = unwrapDefaults(current);
    if (current instanceof z.ZodArray) current = current.element;
    else if (current instanceof z.ZodObject) current = current.shape[String(key)];
  }
  current = unwrapDefaults(current);
  return current instanceof z.ZodObject ? Object.keys(current.shape).join(', ') : 'nothing';
}

/** Strips the default-value wrappers from a schema. */
export function unwrapDefaults(schema: unknown): unknown {
  let current = schema;
  while (current instanceof z.ZodDefault || current instanceof z.ZodPrefault)
    current = current.unwrap();
  return current;
}
