/** Formats a placement plan and its progress for the terminal. */
import type { MoveEstimate, Plan, PlanGoal, PlannedMove, StayingVm } from '../ports/placement.ts';
import { formatBytes, formatDuration } from '../util/units.ts';
import { formatClockTimeAfter } from './deadline.ts';
import { formatTable } from './output.ts';

const ESTIMATE_BASIS_LABELS: Readonly<Record<MoveEstimate['basis'], string>> = {
  forecast: 'forecast',
  moves: 'earlier migrations',
  limit: 'configured limit',
  assumed: 'assumed',
  none: 'never measured',
};

/** `now` is the time at which the plan was proposed. The deadline is relative to it. */
export function describePlan(plan: Plan, now: Date): string {
  const { id, goal, moves: migrations, stays } = plan;
  const rows = migrations.map(({ vm, memoryBytes, from, to, estimate }) => [
    vm,
    memoryBytes === 0 ? 'stopped' : formatBytes(memoryBytes),
    `${from} -> ${to}`,
    formatTimeOffset(estimate?.startMs),
    formatTimeOffset(estimate?.endMs),
    ESTIMATE_BASIS_LABELS[estimate?.basis ?? 'none'],
  ]);
  const header = ['VM', 'MEMORY', 'HOSTS', 'STARTS', 'ENDS', 'ESTIMATE BASED ON'];
  const count = migrations.length === 1 ? '1 migration' : `${migrations.length} migrations`;
  const stayingSuffix = stays.length === 0 ? '' : `, ${stays.length} cannot migrate`;
  return [
    `plan ${id} (${describeGoal(goal)}): ${count}${describePlanDuration(migrations)}${stayingSuffix}`,
    ...(rows.length === 0 ? [] : [...describeOptions(goal), formatTable(header, rows)]),
    ...migrations.flatMap(({ vm, warnings = [] }) =>
      warnings.map((text) => `warning: ${vm}: ${text}`),
    ),
    ...stays.flatMap(describeStayingVm),
    ...migrations.flatMap(({ vm, problem }) =>
      problem === null ? [] : `${vm}: ${problem.message}`,
    ),
    ...describeOptimality(plan),
    ...migrations
      .filter(dirtiesFasterThanLink)
      .map(({ vm }) => `${vm} writes memory faster than its link can copy it`),
    ...describeDeadline(plan, now),
  ].join('\n');
}

/**
 * The migrations that may miss the deadline, including those whose duration cannot be estimated.
 */
export function lateMigrations({ moves: migrations }: Plan): readonly PlannedMove[] {
  return migrations.filter(({ estimate }) => estimate !== undefined && estimate.lateMs !== 0);
}

function describeOptions(goal: PlanGoal): readonly string[] {
  const flags = Object.entries({
    '--disks': goal.disks,
    '--max-downtime': goal.maxDowntimeMs,
    '--max-downtime-ceiling': goal.maxDowntimeCeilingMs,
    '--throttle': goal.throttlePercentMax,
    '--allow-postcopy': goal.allowPostcopy,
    '--use-reserve': goal.usesReserve,
    '--stopped': goal.includesStopped,
  }).flatMap(([flag, value = false]) => {
    if (value === false) return [];
    return value === true ? flag : `${flag} ${value}`;
  });
  return flags.length === 0 ? [] : [`with ${flags.join(' ')}`];
}

function describeOptimality({ isOptimal, goal, stays }: Plan): readonly string[] {
  if (!isOptimal) return [];
  if (goal.type === 'rebalance') return ['proven: no other plan costs less'];
  return stays.length === 0
    ? []
    : ['proven: no plan evacuates more VMs without moving the VMs of other hosts'];
}

function describeDeadline(plan: Plan, now: Date): readonly string[] {
  const { withinMs } = plan.goal;
  if (withinMs === undefined || plan.moves.length === 0) return [];
  const deadline = formatClockTimeAfter(now, withinMs);
  const migrationsPastDeadline = lateMigrations(plan);
  const unestimatedMigrations = migrationsPastDeadline.filter(
    ({ estimate }) => estimate?.endMs === null,
  );
  const lines = migrationsPastDeadline
    .filter((migration) => !unestimatedMigrations.includes(migration))
    .map(({ vm, estimate }) => {
      const { endMs = null, lateMs = null } = estimate ?? {};
      if (endMs !== null && endMs > withinMs) {
        return `${vm} will miss ${deadline} by ${formatDuration(endMs - withinMs)}`;
      }
      const latenessSuffix = lateMs === null ? '' : ` by ${formatDuration(lateMs)}`;
      return `${vm} may miss ${deadline}${latenessSuffix} if its link is slow`;
    });
  const names = unestimatedMigrations.map(({ vm }) => vm).join(', ');
  if (names !== '') lines.push(`${names} may miss ${deadline}: no end can be estimated`);
  return lines.length > 0 ? lines : [`every migration should end before ${deadline}`];
}

function describePlanDuration(migrations: readonly PlannedMove[]): string {
  const maxEstimateMsOf = (key: 'endMs' | 'latestEndMs'): number =>
    Math.max(...migrations.map(({ estimate }) => estimate?.[key] ?? Number.POSITIVE_INFINITY));
  const durationTexts = [maxEstimateMsOf('endMs'), maxEstimateMsOf('latestEndMs')]
    .filter(Number.isFinite)
    .map(formatDuration);
  return durationTexts.length === 0 ? '' : ` in ${[...new Set(durationTexts)].join(' to ')}`;
}

function formatTimeOffset(ms: number | null = null): string {
  return ms === null ? 'unknown' : `+${formatDuration(ms)}`;
}

function dirtiesFasterThanLink({ estimate }: PlannedMove): boolean {
  return estimate?.endMs === null && estimate.startMs !== null && estimate.basis !== 'none';
}

export function describeGoal({ type, subject }: PlanGoal): string {
  return subject === '' ? type : `${type} ${subject}`;
}

function describeStayingVm({ vm, refusals, conflict }: StayingVm): readonly string[] {
  if (refusals.length === 0) return [`${vm} stays: there is no other host`];
  const hostsByReason = new Map<string, string[]>();
  for (const { host, rule, reason, problem } of refusals) {
    const key = problem?.message ?? `${rule}: ${reason}`;
    hostsByReason.set(key, [...(hostsByReason.get(key) ?? []), host]);
  }
  const lines = [...hostsByReason].map(([reason, hosts]) => `  ${hosts.join(', ')}: ${reason}`);
  const [remedy, ...otherRemedies] = new Set(
    refusals.flatMap(({ problem }) => problem?.hint ?? []),
  );
  const summary = remedy ?? `every host is ruled out by ${conflict.join(' and ')}`;
  return [`${vm} stays: ${summary}`, ...otherRemedies.map((each) => `  or: ${each}`), ...lines];
}

/**
 * Describes how a planned migration's state or destination changed since `before`. Returns null if
 * neither did.
 */
export function describeMigrationChange(
  before: PlannedMove | undefined,
  now: PlannedMove,
): string | null {
  const isSame = (before ? displayedStateOf(before) : 'waiting') === displayedStateOf(now);
  if (isSame && (before ?? now).to === now.to) return null;
  const { problem } = now;
  if (!before || before.to === now.to || now.state !== 'waiting' || problem === null)
    return describePlannedMigration(now);
  // The problem is why the destination changed, so it does not belong on the line of the new one.
  const line = describePlannedMigration({ ...now, problem: null });
  return `${problem.code}: ${problem.message}\n${line}`;
}

export function describeHeldPlan({ id, moves: migrations, stays }: Plan): string {
  return [
    `plan ${id} is held:`,
    ...migrations.map((migration) => `  ${describePlannedMigration(migration)}`),
    ...stays.map(({ vm }) => `  ${vm} stays`),
    `switch over with: dwcp cutover ${id}`,
  ].join('\n');
}

function displayedStateOf({ state, hold }: PlannedMove): string {
  // It is the plan that was stopped, not the VM.
  if (state === 'stopped') return 'not migrated';
  return hold === undefined ? state : 'holding';
}

function describePlannedMigration(migration: PlannedMove): string {
  const { vm, from, to, problem, hold } = migration;
  const downtimeMs = hold?.downtimeMs ?? null;
  const downtime = downtimeMs === null ? '' : `, predicted downtime ${downtimeMs} ms`;
  const why = problem === null ? '' : `: ${problem.code}: ${problem.message}`;
  const warnings = ((migration.state === 'moved' && migration.warnings) || [])
    .map((warning) => `\n  warning: ${warning}`)
    .join('');
  return `${vm} ${from} -> ${to} ${displayedStateOf(migration)}${downtime}${why}${warnings}`;
}
