/** Validates flag rules, roll-out commands and roll-outs from files, operators and the log. */

import { z } from 'zod';
import {
  FEATURE_FLAGS,
  type FlagRules,
  ROLLOUT_ORDERS,
  ROLLOUT_PHASES,
  type RolloutOrder,
} from '../../ports/rollout.ts';
import { DEFAULT_ROLLOUT_PARAMETERS } from '../../protocols/rollout/orders.ts';
import {
  DECISIONS_MAX,
  isInProgress,
  type MigrationObservation,
  type Rollout,
  SAMPLES_PER_ARM_MAX,
} from '../../protocols/rollout/rollout.ts';
import { DwcpError, type ErrorCode } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { isNodeId, NODE_ID_RULE } from '../../util/input/name.ts';
import type { DocumentKind } from '../consensus/shelf.ts';

const SOAK_MS_MAX = 30 * 86_400_000;

const flagSchema = z.enum(FEATURE_FLAGS);
const phaseSchema = z.enum(ROLLOUT_PHASES);
const hostNameSchema = z.string().refine(isNodeId, `expected ${NODE_ID_RULE}`);
const countSchema = z
  .int()
  .min(0)
  .max(2 ** 31);
const text = z.string().max(500);

const flagRuleSchema = z.strictObject({
  enabled: z.boolean(),
  deny: z.array(hostNameSchema),
  allow: z.array(hostNameSchema),
  percent: z.number().min(0).max(100),
});
const flagRulesSchema = z.partialRecord(flagSchema, flagRuleSchema.partial());

const rolloutParametersSchema = z.object({
  steps: z
    .array(z.int())
    .refine(risesTo100, 'expected percentages that rise to 100')
    .default([...DEFAULT_ROLLOUT_PARAMETERS.steps]),
  soakMs: z.int().min(1000).max(SOAK_MS_MAX).default(DEFAULT_ROLLOUT_PARAMETERS.soakMs),
  minMoves: z.int().min(5).max(SAMPLES_PER_ARM_MAX).default(DEFAULT_ROLLOUT_PARAMETERS.minMoves),
  tolerancePercent: z.int().min(0).max(10_000).default(DEFAULT_ROLLOUT_PARAMETERS.tolerancePercent),
});
const rolloutOrderSchema = z.discriminatedUnion('type', [
  z.strictObject({
    type: z.literal('start'),
    flag: flagSchema,
    terms: rolloutParametersSchema.strict().prefault({}),
  }),
  z.strictObject({ type: z.enum(ROLLOUT_ORDERS), flag: flagSchema }),
]);

const migrationObservationSchema = z.object({
  id: z.string().max(64),
  isOn: z.boolean(),
  msPerGib: z.number().min(0).nullable(),
});
const rolloutSchema = z
  .object({
    flag: flagSchema,
    terms: rolloutParametersSchema,
    cuts: z.array(countSchema),
    step: countSchema,
    phase: phaseSchema,
    decisions: z
      .array(z.object({ by: text, phase: phaseSchema, percent: countSchema, reason: text }))
      .max(DECISIONS_MAX),
    moves: z.array(migrationObservationSchema).max(2 * SAMPLES_PER_ARM_MAX),
  })
  .refine((each) => each.cuts.length === each.terms.steps.length)
  // `step` must be a valid index, and must not be the last one while the roll-out is unfinished.
  .refine((each) => each.step + Number(isInProgress(each)) < each.cuts.length);

export const ROLLOUT_DOCUMENT_KIND: DocumentKind<Rollout> = {
  prefix: 'rollout/',
  purpose: 'upkeep',
  schema: rolloutSchema,
  // Two voters' proposals count as the same if they differ only in the operator's name. The stored
  // roll-out keeps the first operator's name.
  isEquivalentDraft: (ownDocument, draft) =>
    jsonWithoutLastAuthor(ownDocument) === jsonWithoutLastAuthor(draft),
};

export function parseFlagRules(value: unknown): FlagRules {
  const hint = `The flags are ${FEATURE_FLAGS.join(', ')}; each takes enabled, deny, allow and percent.`;
  return parseOrThrow(flagRulesSchema, value, 'ERR_DWCP_CONFIG', hint);
}

export function parseRolloutOrder(value: unknown): RolloutOrder {
  return parseOrThrow(
    rolloutOrderSchema,
    value,
    'ERR_DWCP_USAGE',
    'See: dwcp rollout start --help',
  );
}

export function parseMigrationObservation(note: string): MigrationObservation | null {
  return migrationObservationSchema.safeParse(readJson(note)).data ?? null;
}

function jsonWithoutLastAuthor(value: Rollout): string {
  const last = value.decisions.at(-1);
  const decisions = value.decisions.map((each) => (each === last ? { ...each, by: '' } : each));
  return JSON.stringify(rolloutSchema.parse({ ...value, decisions }));
}

function parseOrThrow<T>(schema: z.ZodType<T>, value: unknown, code: ErrorCode, hint: string): T {
  const parsed = schema.safeParse(value);
  if (parsed.success) return parsed.data;
  const issues = parsed.error.issues.map(({ path, message }) => [...path, message].join(': '));
  throw new DwcpError(code, issues.join('; '), { hint });
}

function risesTo100(steps: readonly number[]): boolean {
  return steps.at(-1) === 100 && steps.every((step, at) => step > (steps[at - 1] ?? 0));
}
