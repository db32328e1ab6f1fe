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
  const at = path === '' ? 'the top level' : path;
  if (issue.code === 'unrecognized_keys') {
    const keys = issue.keys.map((key) => [...issue.path, key].join('.')).join(', ');
    return {
      message: `unknown key ${keys}`,
      hint: `Allowed at ${at}: ${allowedKeys(schema, issue.path)}.`,
    };
  }
  const value = issue.path.reduce<unknown>((level, key) => {
    return (level as Readonly<Record<PropertyKey, unknown>> | undefined)?.[key];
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

function allowedKeys(schema: z.ZodType, path: readonly PropertyKey[]): string {
  let level: unknown = schema;
  for (const key of path) {
    level = unwrap(level);
    if (level instanceof z.ZodArray) level = level.element;
    else if (level instanceof z.ZodObject) level = level.shape[String(key)];
  }
  level = unwrap(level);
  return level instanceof z.ZodObject ? Object.keys(level.shape).join(', ') : 'nothing';
}

/** Strips the default-value wrappers from a schema. */
export function unwrap(schema: unknown): unknown {
  let level = schema;
  while (level instanceof z.ZodDefault || level instanceof z.ZodPrefault) level = level.unwrap();
  return level;
}
