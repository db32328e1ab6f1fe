/** Encodes and decodes placement messages. A peer's message is validated here. */

import { z } from 'zod';
import { dwcp } from '#wire';
import { DISK_POLICIES } from '../../ports/guest-description.ts';
import { sanitizeWarnings } from '../../protocols/migration/warnings.ts';
import type { HostFacts } from '../../protocols/placement/cluster.ts';
import {
  convergenceOptionsOf,
  type MigrationAttempt,
  type PlanMigrationOrder,
} from '../../protocols/placement/plans/orders.ts';
import type { DryRunReport } from '../../protocols/placement/plans/plan-dry-runs.ts';
import { HELD_MIGRATION_ORDERS } from '../../protocols/placement/plans/plan-holds.ts';
import type { PlannedMigrationReport } from '../../protocols/placement/plans/plan-run.ts';
import { nullOnError } from '../../util/errors.ts';
import { amount, name } from '../schemas.ts';
import { cpuToWire } from './cpu-bits.ts';
import { convergenceOptionsSchema, hostReplySchema, problemSchema } from './schemas.ts';

export type PlacementMessage =
  | { readonly type: 'hostQuery'; readonly id: number }
  | {
      readonly type: 'hostReply';
      readonly queryId: number;
      readonly facts: Omit<HostFacts, 'name'>;
    }
  | ({ readonly type: 'moveOrder' } & PlanMigrationOrder)
  | ({ readonly type: 'moveReport'; readonly report: PlannedMigrationReport } & MigrationAttempt)
  | ({ readonly type: 'checkOrder' } & DryRunRequest)
  | ({ readonly type: 'checkReport'; readonly report: DryRunReport } & DryRunRequest);

/** Asks a VM's host for a dry run. `id` names the checks of one plan. */
export interface DryRunRequest
  extends Pick<PlanMigrationOrder, 'vm' | 'to' | 'disks' | 'mayBeStopped'> {
  readonly id: string;
}

const migrationAttemptSchema = z.object({ planId: name, vm: name, retries: amount });
const migrationOrderSchema = migrationAttemptSchema.extend({
  to: name,
  operator: name,
  reason: z.string().max(512),
  maxDowntimeMs: amount.max(3_600_000),
  maxBandwidth: amount,
  isWithdrawn: z.boolean(),
});
const dryRunRequestSchema = z.object({ id: name, vm: name, to: name });
const passedDryRunSchema = z.object({ diskBytes: amount, neededBytes: amount, roomBytes: amount });
const migrationStateSchema = z.enum(['moving', 'moved', 'busy']);

export function encodePlacement(message: PlacementMessage): Uint8Array {
  return dwcp.PlacementMessage.encode(toWire(message)).finish();
}

/** Returns null for a malformed message, or one that only a newer release knows. */
export function decodePlacement(body: Uint8Array): PlacementMessage | null {
  return nullOnError(() => fromWire(dwcp.PlacementMessage.decode(body)));
}

function toWire(message: PlacementMessage): dwcp.IPlacementMessage {
  switch (message.type) {
    case 'hostQuery':
      return { hostQuery: { id: message.id } };
    case 'hostReply':
      return { hostReply: { ...hostReplyToWire(message.facts), queryId: message.queryId } };
    case 'moveOrder':
      return { moveOrder: message };
    case 'checkOrder':
      return { checkOrder: message };
    case 'checkReport':
      return { checkReport: { ...message, ...checkReportToWire(message.report) } };
    case 'moveReport': {
      const { report } = message;
      const problem = 'problem' in report ? report.problem : undefined;
      const error = {
        errorCode: problem?.code,
        errorMessage: problem?.message,
        errorHint: problem?.hint,
      };
      const hold = report.type === 'moving' && report.hold && { ...report.hold, isHolding: true };
      const warnings = report.type === 'moved' ? report.warnings : [];
      const isFinishing = report.type === 'moving' && report.isFinishing;
      return {
        moveReport: { ...message, ...error, ...hold, isFinishing, warnings, state: report.type },
      };
    }
  }
}

function checkReportToWire(report: DryRunReport): dwcp.ICheckReport {
  if (report.type === 'passed')
    return { diskBytes: report.diskBytes, ...report.space, warnings: report.warnings };
  const { code, message, hint } = report.problem;
  return { errorCode: code, errorMessage: message, errorHint: hint };
}

function checkReportFromWire(wire: dwcp.CheckReport): DryRunReport {
  const { errorCode: code, errorMessage: message, errorHint: hint } = wire;
  if (code) return { type: 'refused', problem: problemSchema.parse({ code, message, hint }) };
  const { diskBytes, ...space } = passedDryRunSchema.parse(wire);
  const { warnings } = sanitizeWarnings({ warnings: wire.warnings });
  return { type: 'passed', diskBytes, space, ...(warnings.length > 0 && { warnings }) };
}

function diskOptionsFromWire({
  disks,
  mayBeStopped,
}: dwcp.CheckOrder | dwcp.MoveOrder): Pick<PlanMigrationOrder, 'disks' | 'mayBeStopped'> {
  return {
    ...(disks && { disks: z.enum(DISK_POLICIES).parse(disks) }),
    ...(mayBeStopped && { mayBeStopped }),
  };
}

function hostReplyToWire(facts: Omit<HostFacts, 'name'>): dwcp.IHostReply {
  const { vms, machine, cpuFeatures = {} } = facts;
  return {
    ...facts,
    vms: vms.map((vm) => ({ ...vm, ...cpuToWire(vm.cpu, cpuFeatures) })),
    machine: stringListsToWire(machine),
    cpuFeatures: stringListsToWire(cpuFeatures),
  };
}

function stringListsToWire(
  lists: HostFacts['machine'],
): Record<string, { words: readonly string[] }> {
  return Object.fromEntries(Object.entries(lists).map(([what, words]) => [what, { words }]));
}

function fromWire(wire: dwcp.PlacementMessage): PlacementMessage | null {
  const { hostQuery, hostReply, moveOrder, moveReport, checkOrder, checkReport } = wire;
  if (checkOrder)
    return {
      type: 'checkOrder',
      ...dryRunRequestSchema.parse(checkOrder),
      ...diskOptionsFromWire(checkOrder),
    };
  if (checkReport)
    return {
      type: 'checkReport',
      ...dryRunRequestSchema.parse(checkReport),
      report: checkReportFromWire(checkReport),
    };
  if (hostQuery) return { type: 'hostQuery', id: hostQuery.id };
  if (hostReply)
    return {
      type: 'hostReply',
      queryId: hostReply.queryId,
      facts: hostReplySchema.parse(hostReply),
    };
  if (moveOrder) {
    const hold = moveOrder.hold
      ? { hold: z.enum(HELD_MIGRATION_ORDERS).parse(moveOrder.hold) }
      : {};
    return {
      type: 'moveOrder',
      ...migrationOrderSchema.parse(moveOrder),
      ...convergenceOptionsOf(convergenceOptionsSchema.parse(convergenceOptionsOf(moveOrder))),
      ...hold,
      ...diskOptionsFromWire(moveOrder),
    };
  }
  if (!moveReport) return null;
  const { state, errorCode: code, errorMessage: message, errorHint: hint } = moveReport;
  const report: PlannedMigrationReport =
    state === 'failed' || (state === 'moved' && code)
      ? { type: state, problem: problemSchema.parse({ code, message, hint }) }
      : { type: migrationStateSchema.parse(state) };
  const downtimeMs = amount.nullable().parse(moveReport.downtimeMs);
  const hold = moveReport.isHolding && report.type === 'moving' && { hold: { downtimeMs } };
  const finishing = moveReport.isFinishing && report.type === 'moving' && { isFinishing: true };
  const { warnings } = sanitizeWarnings({ warnings: moveReport.warnings });
  const warningFields = report.type === 'moved' && warnings.length > 0 && { warnings };
  return {
    type: 'moveReport',
    report: { ...report, ...hold, ...finishing, ...warningFields },
    ...migrationAttemptSchema.parse(moveReport),
  };
}
