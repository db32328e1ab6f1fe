/** Parses input with a zod schema, and says what is wrong with it in an operator's words. */
import type { z } from 'zod';
import { assert } from '../assert.ts';
import { DwcpError } from '../errors.ts';
import { describeInvalid, formatValue } from './invalid.ts';

export const PARSE_OPTIONS = {
  /** Makes each issue's message complete "It must be ...", unless its schema has one of its own. */
  error: describeAllowed,
  /** Generating code on an object's first use takes milliseconds, which a few uses never repay. */
  jitless: true,
  /** zod would add this key to its copy of the options, which makes a short parse ten times slower. */
  async: false,
} as const;

/**
 * Returns the parsed value. Otherwise throws a `DwcpError` that names the value and what is allowed.
 * It calls the whole `what`, and a field by its path.
 */
export function validateInput<T>(schema: z.ZodType<T>, what: string, value: unknown): T {
  const result = schema.safeParse(value, PARSE_OPTIONS);
  if (result.success) return result.data;
  const issue = mainIssueOf(result.error);
  const name = (typeof issue.path[0] === 'string' ? issue.path : [what, ...issue.path]).join('.');
  if (issue.code === 'unrecognized_keys') {
    throw new DwcpError('ERR_DWCP_USAGE', `unknown key ${formatValue(issue.keys[0])} in ${name}`, {
      hint: `Use only ${issue.message}.`,
    });
  }
  throw new DwcpError('ERR_DWCP_USAGE', describeIssue(name, issue, value), {
    hint: `It must be ${issue.message}.`,
  });
}

/** The first issue, unless a misspelt key may explain why another one is missing. */
export function mainIssueOf({ issues }: z.ZodError): z.core.$ZodIssue {
  const issue = issues.find(({ code }) => code === 'unrecognized_keys') ?? issues[0];
  assert(issue !== undefined, 'a failed parse has an issue');
  return issue;
}

/** Names the part of `input` that the issue is about, as it was written. */
export function describeIssue(name: string, issue: z.core.$ZodIssue, input: unknown): string {
  if (issue.code === 'invalid_key') return `the key ${name} is not valid`;
  const value = issue.path.reduce((parent, key) => Object(parent)[key], input);
  const isSecret = issue.code === 'custom' && issue.params?.['isSecret'] === true;
  return isSecret && value !== undefined ? `${name} is not valid` : describeInvalid(name, value);
}

const TYPE_DESCRIPTIONS: Readonly<Record<string, string>> = {
  object: 'a map of keys',
  record: 'a map of keys',
  array: 'a list',
  string: 'text',
  number: 'a number',
  int: 'a whole number',
  boolean: 'true or false',
};

function describeAllowed(issue: z.core.$ZodRawIssue): string | undefined {
  switch (issue.code) {
    case 'invalid_type':
      return TYPE_DESCRIPTIONS[issue.expected] ?? issue.expected;
    case 'invalid_value':
      return issue.values.length === 1 ? issue.values.join() : `one of: ${issue.values.join(', ')}`;
    case 'too_small':
      return describeBound(issue.origin, `at least ${issue.minimum}`);
    case 'too_big':
      return describeBound(issue.origin, `at most ${issue.maximum}`);
    case 'invalid_union':
      return issue.errors.map(([first]) => first?.message).join(', or ') || undefined;
    case 'invalid_key':
      return issue.issues[0]?.message;
    case 'unrecognized_keys':
      return Object.keys((issue.inst as z.ZodObject).shape).join(', ');
    default:
      return undefined;
  }
}

function describeBound(type: string, bound: string): string {
  if (type === 'array') return `a list of ${bound}`;
  return type === 'string' ? `text with a length of ${bound}` : bound;
}
