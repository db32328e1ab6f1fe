/** `dwcp evacuate`, `dwcp place` and `dwcp rebalance`: each shows its plan, and then runs it. */
import type { Command } from 'commander';
import { MIGRATE_OPTIONS } from '../../../actors/options/migrate-options.ts';
import type { DiskPolicy } from '../../../ports/guest-description.ts';
import type { Plan, PlanGoal } from '../../../ports/placement.ts';
import { DRY_RUN_RULE_NAME } from '../../../protocols/placement/host-rules.ts';
import { DwcpError } from '../../../util/errors.ts';
import { parseBytes } from '../../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { parseCutoverEpochMs, parseMsUntilDeadline } from '../../deadline.ts';
import { runAndFollowPlan } from '../../follow-plan.ts';
import { flagOf } from '../../migrate-flags.ts';
import { addCommand, type JsonOption, printResult } from '../../output.ts';
import { describePlan, lateMigrations } from '../../plan-display.ts';
import { warnOfPostcopy } from '../migrate.ts';

export interface PlanGoalOptions extends ConnectionOptions {
  readonly dryRun?: true;
  readonly by?: string;
  readonly hold?: true;
  readonly cutoverAt?: string;
  readonly assumeRate?: string;
  readonly useReserve?: true;
  readonly stopped?: boolean;
  readonly disks?: DiskPolicy;
  readonly maxDowntime?: number;
  readonly maxDowntimeCeiling?: number;
  readonly throttle?: number;
  readonly allowPostcopy?: boolean;
}

export function addPlanGoalCommands(program: Command): void {
  const evacuate = addPlanGoalCommand(
    program,
    'evacuate <host>',
    'migrate all VMs off a host; the plan continues if the command is interrupted',
    'dwcp evacuate host-b --by 18:00 --dry-run',
  ).option(
    '--by <time>',
    'start only if every migration is expected to end by then: 18:00, 45min, a date',
  );
  evacuate
    .option('--hold', 'copy the VMs and return; the copies are kept current until "dwcp cutover"')
    .option('--cutover-at <time>', 'hold until then; waits unless --hold is given');
  evacuate.action((subject: string, options: PlanGoalOptions) =>
    showAndRunPlan({ type: 'evacuate', subject }, options),
  );
  const place = addPlanGoalCommand(
    program,
    'place <vm>',
    'migrate a VM to the most suitable host, unless it is already there',
    'dwcp place vm1 --dry-run',
  );
  place.action((subject: string, options: PlanGoalOptions) =>
    showAndRunPlan({ type: 'place', subject }, options),
  );
  const rebalance = addPlanGoalCommand(
    program,
    'rebalance',
    'even out memory use by migrating VMs off the fullest hosts',
    'dwcp rebalance --dry-run',
  );
  rebalance.action((options: PlanGoalOptions) =>
    showAndRunPlan({ type: 'rebalance', subject: '' }, options),
  );
}

export function addPlanGoalCommand(
  program: Command,
  usage: string,
  description: string,
  example: string,
): Command {
  const helpText = 'only show the plan; "dwcp plan run" accepts it for ten minutes';
  const command = addCommand(program, usage, description, example)
    .option('--dry-run', helpText)
    .addOption(flagOf(MIGRATE_OPTIONS.disks).default(undefined))
    .addOption(flagOf(MIGRATE_OPTIONS.maxDowntimeMs))
    .addOption(flagOf(MIGRATE_OPTIONS.maxDowntimeCeilingMs))
    .addOption(flagOf(MIGRATE_OPTIONS.throttlePercentMax))
    .addOption(flagOf(MIGRATE_OPTIONS.allowPostcopy))
    .option('--no-allow-postcopy', 'never use post-copy, whatever the default is')
    .option('--assume-rate <rate>', 'throughput to assume for unmeasured links, such as 1Gbit/s')
    .option('--use-reserve', 'allow the plan to use failover capacity');
  return addConnectionOptions(command);
}

export function goalOf(baseGoal: PlanGoal, options: PlanGoalOptions, now = new Date()): PlanGoal {
  const { by, assumeRate, useReserve, hold, cutoverAt, disks } = options;
  return {
    ...baseGoal,
    withinMs: by === undefined ? undefined : parseMsUntilDeadline(by, now),
    assumedBytesPerSec: assumeRate === undefined ? undefined : parseBytes(assumeRate),
    usesReserve: useReserve,
    includesStopped: options.stopped,
    hold,
    disks,
    cutoverAt: cutoverAt === undefined ? undefined : parseCutoverEpochMs(cutoverAt, now),
    maxDowntimeMs: options.maxDowntime,
    maxDowntimeCeilingMs: options.maxDowntimeCeiling,
    throttlePercentMax: options.throttle,
    allowPostcopy: options.allowPostcopy,
  };
}

/** The plan's goal may have options that the command did not, from a drain or a setting. */
export function showPlan(plan: Plan, options: JsonOption, now = new Date()): void {
  warnOfPostcopy(plan.goal);
  printResult(options, { plan }, describePlan(plan, now));
}

export function showAndRunPlan(baseGoal: PlanGoal, options: PlanGoalOptions): Promise<void> {
  const now = new Date();
  const goal = goalOf(baseGoal, options, now);
  return withAgent(options, async (client) => {
    const plan = await client.proposePlan(goal);
    showPlan(plan, options, now);
    checkPlanMeetsDeadline(plan);
    if (options.dryRun === true) throwIfMigrationsRefused(plan);
    else await runAndFollowPlan(client, options, plan.id);
  });
}

/** A dry run fails, as `migrate --check` does, if a VM stays because its migration was refused. */
function throwIfMigrationsRefused({ id, goal, stays }: Plan): void {
  // A rebalance is free to choose other VMs.
  if (goal.type === 'rebalance') return;
  const refused = stays.filter(({ refusals }) =>
    refusals.some(({ name }) => name === DRY_RUN_RULE_NAME),
  );
  if (refused.length === 0) return;
  const what = `these VMs cannot migrate: ${refused.map(({ vm }) => vm).join(', ')}`;
  throw new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: `The lines above say why. Fix the cause, or migrate the others: dwcp plan run ${id}`,
  });
}

function checkPlanMeetsDeadline(plan: Plan): void {
  const migrationsPastDeadline = lateMigrations(plan);
  if (migrationsPastDeadline.length === 0) return;
  const hasUnmeasuredLink = migrationsPastDeadline.some(
    ({ estimate }) => estimate?.basis === 'none',
  );
  const remedy = hasUnmeasuredLink
    ? 'Give the throughput of the links with --assume-rate'
    : 'Allow more time';
  const what = `${migrationsPastDeadline.length} of ${plan.moves.length} migrations may miss the deadline (${migrationsPastDeadline.map(({ vm }) => vm).join(', ')}); nothing was migrated`;
  throw new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: `${remedy}, or run the plan anyway: dwcp plan run ${plan.id}`,
  });
}
