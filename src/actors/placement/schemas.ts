/** Schemas that validate placement data from peers, from disk and from callers. */

import { z } from 'zod';
import { DISK_POLICIES } from '../../ports/guest-description.ts';
import {
  type GroupMove,
  PLACEMENT_RULES,
  PLANNED_MIGRATION_STATES,
  type PlacementProblem,
  type Plan,
  type PlanGoal,
  RATE_ESTIMATE_SOURCES,
} from '../../ports/placement.ts';
import type { HostFacts, MigrationFacts } from '../../protocols/placement/cluster.ts';
import { DOWNTIME_MS_MAX } from '../options/migrate-options.ts';
import { amount, name, text } from '../schemas.ts';
import { cpuFromWire } from './cpu-bits.ts';

const LIST_LENGTH_MAX = 10_000;

/** Protobuf decodes a missing string as empty; convert that to null. */
const textOrNull = text.nullish().transform((input) => input || null);
const listOf = <T extends z.ZodType>(entry: T) => z.array(entry).max(LIST_LENGTH_MAX);
const orNull = <T extends z.ZodType>(value: T) =>
  value.nullish().transform((input) => input ?? null);

export const problemSchema: z.ZodType<PlacementProblem> = z.object({
  code: name,
  message: z.string(),
  hint: textOrNull,
});

/** The options that a plan passes on to each migration. */
export const convergenceOptionsSchema = z.object({
  maxDowntimeCeilingMs: z.int().min(0).max(DOWNTIME_MS_MAX).optional(),
  throttlePercentMax: z.int().min(0).max(99).optional(),
  allowPostcopy: z.boolean().optional(),
});

export const drainOptionsSchema = z.object({
  assumedBytesPerSec: amount.positive().optional(),
  usesReserve: z.boolean().optional(),
  includesStopped: z.boolean().optional(),
  disks: z.enum(DISK_POLICIES).optional(),
  maxDowntimeMs: z.int().min(1).max(DOWNTIME_MS_MAX).optional(),
  ...convergenceOptionsSchema.shape,
});

export const goalSchema = z.object({
  type: z.enum(['evacuate', 'place', 'rebalance', 'restore']),
  subject: text,
  withinMs: amount.positive().optional(),
  hold: z.boolean().optional(),
  cutoverAt: z.int().positive().max(8.64e15).optional(),
  ...drainOptionsSchema.shape,
}) satisfies z.ZodType<PlanGoal>;

const commonMigrationFields = {
  vm: name,
  from: name,
  to: name,
  memoryBytes: amount,
  state: z.enum(PLANNED_MIGRATION_STATES),
};

const estimateSchema = z.object({
  basis: z.enum(RATE_ESTIMATE_SOURCES),
  startMs: orNull(amount),
  endMs: orNull(amount),
  latestEndMs: orNull(amount),
  lateMs: orNull(amount),
});

const refusal = z.object({
  host: name,
  rule: z.enum(PLACEMENT_RULES),
  name: name.optional(),
  reason: z.string(),
  problem: problemSchema.optional(),
});

export const planSchema: z.ZodType<Plan> = z.object({
  id: name,
  goal: goalSchema,
  state: z.enum(['running', 'stopping', 'ended']),
  operator: textOrNull,
  moves: listOf(
    z.object({
      ...commonMigrationFields,
      problem: orNull(problemSchema),
      estimate: estimateSchema.optional(),
      retries: amount.optional(),
      warnings: z.array(z.string()).optional(),
    }),
  ),
  isOptimal: z.boolean().optional(),
  isCutOver: z.boolean().optional(),
  stays: listOf(z.object({ vm: name, refusals: z.array(refusal), conflict: listOf(name) })),
});

const clusterMigrationBaseSchema = z.object({
  ...commonMigrationFields,
  migrationId: textOrNull,
  planId: textOrNull,
  operator: textOrNull,
  ageMs: amount,
});

export const clusterMigrationSchema: z.ZodType<GroupMove> = clusterMigrationBaseSchema;

const migrationFactsSchema: z.ZodType<MigrationFacts> = clusterMigrationBaseSchema.extend({
  profile: orNull(
    z.object({
      filledBytes: amount,
      codecGain: amount.min(1),
      dirtyBytesPerSec: amount,
      hotBytes: amount,
      fixedMs: amount,
    }),
  ),
});

const vmFactsSchema = z.object({
  name,
  memoryBytes: amount,
  cpus: amount,
  dirtyBytesPerSec: amount,
  held: textOrNull,
  machine: z.record(text, text),
  canCheck: z.boolean().optional(),
  isStarting: z.boolean().optional(),
  isFrozen: z.boolean().optional(),
  cpuKind: text,
  // Protobuf decodes missing bytes as an empty array, not as a Uint8Array.
  cpuFeatureBits: z.instanceof(Uint8Array).catch(new Uint8Array()),
});

const linkRateSchema = z.object({
  peer: name,
  bytesPerSec: amount.positive(),
  lowBytesPerSec: amount.positive(),
  basis: z.enum(RATE_ESTIMATE_SOURCES),
});

const stringListsSchema = z.record(
  text,
  z.object({ words: listOf(text) }).transform(({ words }) => words),
);

const wireHostReplySchema = z.object({
  memoryBytes: amount,
  cpus: amount,
  uplinkBytesPerSec: amount,
  reserve: z.boolean(),
  movesMax: amount,
  vms: listOf(vmFactsSchema),
  labels: z.record(text, text),
  roundTripsMs: z.record(text, amount),
  machine: stringListsSchema,
  cpuFeatures: stringListsSchema,
  plans: listOf(z.object({ id: name, leaving: listOf(name), into: listOf(name) })),
  links: listOf(linkRateSchema),
  moves: listOf(migrationFactsSchema),
  heldCopies: z.record(text, amount),
});

export const hostReplySchema: z.ZodType<Omit<HostFacts, 'name'>> = wireHostReplySchema.transform(
  (host) => ({
    ...host,
    vms: host.vms.map(({ cpuKind, cpuFeatureBits, canCheck, isStarting, isFrozen, ...vm }) => ({
      ...vm,
      ...(canCheck && { canCheck }),
      ...(isStarting && { isStarting }),
      ...(isFrozen && { isFrozen }),
      ...cpuFromWire({ cpuKind, cpuFeatureBits }, host.cpuFeatures),
    })),
  }),
);
