/** A VM's placement rules as JSON. Input from operators and from the log is validated here. */
import { z } from 'zod';
import { NO_RULES, type VmRules } from '../../ports/placement.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import type { DocumentKind, Shelf } from '../consensus/shelf.ts';
import { validate } from '../schemas.ts';

const identifierSchema = z.string().regex(/^[\w.-]{1,100}$/, 'letters, digits, ".", "_" and "-"');

const vmRulesSchema: z.ZodType<VmRules> = z.strictObject({
  requires: z.record(identifierSchema, z.array(identifierSchema).min(1).max(20)),
  near: z.record(identifierSchema, z.number().positive().max(60_000)),
  ties: z
    .array(
      z.strictObject({
        type: z.enum(['apart', 'together', 'spread']),
        group: identifierSchema,
        zone: identifierSchema,
        count: z.number().int().min(1).max(1_000),
      }),
    )
    .max(20),
  isPinned: z.boolean(),
  maxDowntimeMs: z.number().int().min(1).max(3_600_000).nullable(),
  priority: z.enum(['urgent', 'normal', 'background']).default('normal'),
});

export const RULES_DOCUMENT_KIND: DocumentKind<VmRules> = {
  prefix: 'rules/',
  eventOf: (vm, _, after) => ({
    kind: 'definition',
    vm,
    detail: after === null ? 'placement rules cleared' : 'placement rules set',
  }),
  schema: vmRulesSchema,
};

const RULES_JSON_LENGTH_MAX = 10_000;

/** Parses a VM's placement rules. Throws `ERR_DWCP_USAGE`, naming what is wrong. */
export function parseRules(json: string): VmRules {
  const hint = 'See the available rules with: dwcp vm set --help';
  return validate(
    vmRulesSchema,
    json.length > RULES_JSON_LENGTH_MAX ? null : readJson(json),
    'rules of a VM',
    hint,
  );
}

/** Sets the VM's rules, or clears them if `submitted` is null. Throws as `parseRules` does. */
export function storeRules(
  shelf: Shelf<VmRules>,
  vm: string,
  submitted: VmRules | null,
  done: Completion<void>,
): void {
  const rules = parseRules(JSON.stringify(submitted ?? NO_RULES));
  const isEmpty = JSON.stringify(rules) === JSON.stringify(NO_RULES);
  shelf.change(vm, () => succeeded(isEmpty ? null : rules), done);
}
