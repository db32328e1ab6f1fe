/** Converts placement plans between the node's types and the admin service's messages. */
import type { dwcp } from '#wire';
import { groupMoveSchema } from '../../actors/placement/schemas.ts';
import type {
  GroupMoves,
  HostRefusal,
  HostVerdict,
  Interval,
  LinkForecast,
  MoveEstimate,
  PeerForecast,
  PlacementRule,
  Plan,
  PlanGoal,
  PlannedMove,
  StayingVm,
  VmRules,
} from '../../ports/placement.ts';
import type { VmSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';

export function goalToWire(goal: PlanGoal): dwcp.AdminPlanGoal.$Properties {
  const { withinMs = 0, assumedBytesPerSec = 0, usesReserve = false } = goal;
  const { hold = false, cutoverAt = 0, disks = '' } = goal;
  return { ...goal, withinMs, assumedBytesPerSec, usesReserve, hold, cutoverAt, disks };
}

/** Does not validate the goal; the node does. */
export function goalFromWire(wire: dwcp.AdminPlanGoal.$Properties): PlanGoal {
  const { withinMs, assumedBytesPerSec, usesReserve, hold, cutoverAt, disks } = wire;
  return {
    type: wire.type as PlanGoal['type'],
    subject: wire.subject ?? '',
    ...(withinMs ? { withinMs } : {}),
    ...(assumedBytesPerSec ? { assumedBytesPerSec } : {}),
    ...(usesReserve ? { usesReserve } : {}),
    ...(hold ? { hold } : {}),
    ...(cutoverAt ? { cutoverAt } : {}),
    ...(disks ? { disks: disks as PlanGoal['disks'] } : {}),
  };
}

export function movesToWire({ moves, silent }: GroupMoves): dwcp.AdminMoves.$Properties {
  return { moves: [...moves], silent: [...silent] };
}

export function movesFromWire({ moves, silent }: dwcp.AdminMoves): GroupMoves {
  return { moves: moves.map((move) => groupMoveSchema.parse(move)), silent: [...silent] };
}

/** An empty string gives null, which removes the VM's rules. The node validates the rules. */
export function rulesFromWire(json: string): VmRules | null {
  return parsed(json, 'rules');
}

/** Null removes the VM's definition. The node validates the definition. */
export function specFromWire(json: string): VmSpec | null {
  return parsed(json, 'definition');
}

function parsed<T>(json: string, what: string): T | null {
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

export function forecastToWire({
  forecast,
  ...rest
}: PeerForecast): dwcp.AdminForecast.$Properties {
  return { ...rest, ...forecast };
}

export function forecastFromWire(wire: dwcp.AdminForecast.$Properties): PeerForecast {
  const { bytesPerSec = null, within80, within90 } = wire;
  const by: LinkForecast['by'] = wire.by === 'ar1' ? 'ar1' : 'ewma';
  const known = { by, within80: intervalFromWire(within80), within90: intervalFromWire(within90) };
  const forecast = bytesPerSec === null ? null : { bytesPerSec, ...known };
  return { peer: wire.peer ?? '', samples: wire.samples ?? 0, forecast };
}

function intervalFromWire(
  wire: dwcp.AdminInterval.$Properties | null | undefined,
): Interval | null {
  return wire ? { low: wire.low ?? 0, high: wire.high ?? 0 } : null;
}

export function verdictToWire(verdict: HostVerdict): dwcp.AdminVerdict.$Properties {
  return { ...verdict, refusals: verdict.refusals.map(refusalToWire) };
}

export function verdictFromWire(wire: dwcp.AdminVerdict.$Properties): HostVerdict {
  return {
    host: wire.host ?? '',
    isThere: wire.isThere ?? false,
    refusals: (wire.refusals ?? []).map(refusalFromWire),
    loadShare: wire.loadShare ?? 0,
    cost: wire.cost ?? 0,
  };
}

export function planToWire(plan: Plan): dwcp.AdminPlan.$Properties {
  return {
    ...plan,
    goal: goalToWire(plan.goal),
    operator: plan.operator ?? '',
    isOptimal: plan.isOptimal ?? false,
    isHolding: plan.isHolding ?? false,
    isCutOver: plan.isCutOver ?? false,
    moves: plan.moves.map((move) => ({
      ...move,
      estimate: move.estimate ?? null,
      retries: move.retries ?? 0,
      hold: move.hold ?? null,
      warnings: [...(move.warnings ?? [])],
      problem: move.problem && { ...move.problem, hint: move.problem.hint ?? '' },
    })),
    stays: plan.stays.map(({ vm, refusals, conflict }) => {
      return { vm, refusals: refusals.map(refusalToWire), conflict: [...conflict] };
    }),
  };
}

export function planFromWire(wire: dwcp.AdminPlan.$Properties): Plan {
  return {
    id: wire.id ?? '',
    goal: goalFromWire(wire.goal ?? {}),
    state: (wire.state ?? 'ended') as Plan['state'],
    operator: wire.operator || null,
    moves: (wire.moves ?? []).map(moveFromWire),
    stays: (wire.stays ?? []).map(stayFromWire),
    ...(wire.isOptimal ? { isOptimal: true } : {}),
    ...(wire.isHolding ? { isHolding: true } : {}),
    ...(wire.isCutOver ? { isCutOver: true } : {}),
  };
}

function moveFromWire(wire: dwcp.AdminPlannedMove.$Properties): PlannedMove {
  const problem = wire.problem ?? null;
  return {
    vm: wire.vm ?? '',
    from: wire.from ?? '',
    to: wire.to ?? '',
    memoryBytes: wire.memoryBytes ?? 0,
    state: (wire.state ?? 'waiting') as PlannedMove['state'],
    problem: problem && {
      code: problem.code ?? '',
      message: problem.message ?? '',
      hint: problem.hint || null,
    },
    ...(wire.estimate ? { estimate: estimateFromWire(wire.estimate) } : {}),
    ...(wire.warnings?.length ? { warnings: wire.warnings } : {}),
    ...(wire.retries ? { retries: wire.retries } : {}),
    ...(wire.hold ? { hold: { downtimeMs: wire.hold.downtimeMs ?? null } } : {}),
  };
}

function estimateFromWire(wire: dwcp.AdminMoveEstimate.$Properties): MoveEstimate {
  const { startMs = null, endMs = null, latestEndMs = null, lateMs = null } = wire;
  return { basis: wire.basis as MoveEstimate['basis'], startMs, endMs, latestEndMs, lateMs };
}

function stayFromWire(wire: dwcp.AdminStayingVm.$Properties): StayingVm {
  return {
    vm: wire.vm ?? '',
    refusals: (wire.refusals ?? []).map(refusalFromWire),
    conflict: wire.conflict ?? [],
  };
}

function refusalToWire(refusal: HostRefusal): dwcp.AdminHostRefusal.$Properties {
  return { ...refusal, name: refusal.name ?? '' };
}

function refusalFromWire(wire: dwcp.AdminHostRefusal.$Properties): HostRefusal {
  const { host, rule, name, reason } = wire;
  return {
    host: host ?? '',
    rule: rule as PlacementRule,
    ...(name ? { name } : {}),
    reason: reason ?? '',
  };
}
