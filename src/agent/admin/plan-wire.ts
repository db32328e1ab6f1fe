/** Converts placement plans between the node's types and the admin service's messages. */

import { type admin, dwcp } from '#wire';
import {
  defaultMessage,
  type Encodable,
  emptyAsNull,
  narrowToUnions,
  omitEmpty,
} from '../../actors/admin-wire/messages.ts';
import { problemFromWire } from '../../actors/admin-wire/migration-wire.ts';
import type {
  DrainOptions,
  GroupMoves,
  HostRefusal,
  HostVerdict,
  PeerForecast,
  Plan,
  PlanGoal,
  PlannedMove,
  VmRules,
} from '../../ports/placement.ts';
import type { VmSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';

/** Does not validate the goal; the node does. */
export function goalFromWire({ type, subject, ...options }: admin.PlanGoal): PlanGoal {
  const unset: Record<string, unknown> = defaultMessage(dwcp.AdminPlanGoal);
  const givenOptions = Object.entries(options).filter(([name, value]) => value !== unset[name]);
  return narrowToUnions({ type, subject, ...Object.fromEntries(givenOptions) });
}

/** A drain arrives as the goal of its evacuation, and keeps only the options that outlast the plan. */
export function drainOptionsFromWire(wire: admin.PlanGoal): DrainOptions {
  const { type, subject, withinMs, hold, cutoverAt, ...options } = goalFromWire(wire);
  return options;
}

export async function migrationsFromWire({
  moves: migrations,
  silent,
}: admin.Moves): Promise<GroupMoves> {
  // Every command loads this file, and only this one needs these schemas.
  const { clusterMigrationSchema } = await import('../../actors/placement/schemas.ts');
  return { moves: migrations.map((migration) => clusterMigrationSchema.parse(migration)), silent };
}

/** An empty string gives null, which removes the VM's rules. The node validates the rules. */
export function rulesFromWire(json: string): VmRules | null {
  return parseJsonOrNull(json, 'rules');
}

/** Null removes the VM's definition. The node validates the definition. */
export function specFromWire(json: string): VmSpec | null {
  return parseJsonOrNull(json, 'definition');
}

function parseJsonOrNull<T>(json: string, what: string): T | null {
  if (json === '') return null;
  try {
    return JSON.parse(json) as T;
  } catch (cause) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `the client program sent the agent a malformed request: the ${what} of a VM must be JSON`,
      {
        hint: 'Use the dwcp command of the same release as the agent.',
        cause,
      },
    );
  }
}

export function forecastToWire({ forecast, ...rest }: PeerForecast): Encodable<admin.Forecast> {
  return { ...rest, ...forecast };
}

export function forecastFromWire(wire: admin.Forecast): PeerForecast {
  const { peer, samples, bytesPerSec, within80, within90 } = wire;
  if (bytesPerSec === null) return { peer, samples, forecast: null };
  const by = wire.by === 'ar1' ? 'ar1' : 'ewma';
  return { peer, samples, forecast: { bytesPerSec, by, within80, within90 } };
}

export function verdictFromWire(wire: admin.Verdict): HostVerdict {
  return { ...wire, refusals: wire.refusals.map(refusalFromWire) };
}

export function planFromWire(wire: admin.Plan): Plan {
  return narrowToUnions({
    ...omitEmpty(emptyAsNull(wire, 'operator'), 'isOptimal', 'isHolding', 'isCutOver'),
    goal: goalFromWire(wire.goal ?? defaultMessage(dwcp.AdminPlanGoal)),
    moves: wire.moves.map(plannedMigrationFromWire),
    stays: wire.stays.map((stay) => ({ ...stay, refusals: stay.refusals.map(refusalFromWire) })),
  });
}

function plannedMigrationFromWire({ hold, ...wire }: admin.PlannedMove): PlannedMove {
  return narrowToUnions({
    ...omitEmpty(wire, 'estimate', 'warnings', 'retries'),
    problem: problemFromWire(wire.problem),
    ...(hold && { hold: { downtimeMs: hold.downtimeMs } }),
  });
}

function refusalFromWire({ problem: wireProblem, ...wire }: admin.HostRefusal): HostRefusal {
  const problem = problemFromWire(wireProblem);
  return narrowToUnions({
    ...omitEmpty(wire, 'name'),
    ...(problem && { problem }),
  });
}
