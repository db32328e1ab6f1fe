/**
 * `dwcp plan` manages one agent's placement plans. `dwcp moves` lists the migrations of the whole
 * cluster.
 */
import type { Command } from 'commander';
import type { GroupMove, Plan } from '../../../ports/placement.ts';
import { usesHeldMigrations } from '../../../protocols/placement/plans/plan-holds.ts';
import { formatDuration } from '../../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { runAndFollowPlan } from '../../follow-plan.ts';
import { addCommand, formatTable, printResult } from '../../output.ts';
import { describeGoal, describeHeldPlan } from '../../plan-display.ts';

export function addPlanCommands(program: Command): void {
  const plan = program
    .command('plan')
    .description('list, run or stop the plans made by evacuate, place and rebalance');
  plan.addHelpText('after', '\nExample:\n  dwcp plan list');
  addListCommand(plan);
  addRunCommand(plan);
  addStopCommand(plan);
}

export function addMovesCommand(program: Command): void {
  const description = 'list recent migrations of the whole cluster, and who started them';
  const command = addCommand(program, 'moves', description, 'dwcp moves');
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const { moves: migrations, silent } = await withAgent(options, (client) => client.moves());
    const header = ['VM', 'HOSTS', 'STATE', 'REQUESTED', 'BY', 'PLAN', 'MIGRATION'];
    const unreachableLines = silent.map(
      (host) => `${host} is unreachable, so its migrations are not listed`,
    );
    const text = [formatTable(header, migrations.map(migrationRow)), ...unreachableLines].join(
      '\n',
    );
    printResult(options, { moves: migrations, silent }, text);
  });
}

function migrationRow(migration: GroupMove): readonly string[] {
  const { vm, from, to, state, ageMs, operator, planId, migrationId } = migration;
  const ageText = migrationId && `${formatDuration(ageMs)} ago`;
  const cells = [vm, `${from} -> ${to}`, state, ageText, operator, planId, migrationId];
  return cells.map((cell) => cell ?? '-');
}

function addListCommand(parent: Command): void {
  const description = 'list the running and finished plans of this host';
  const command = addCommand(parent, 'list', description, 'dwcp plan list');
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const plans = await withAgent(options, (client) => client.plans());
    const header = ['ID', 'GOAL', 'STATE', 'MIGRATED', 'OPERATOR'];
    const heldPlanLines = plans.filter(({ isHolding }) => isHolding).map(describeHeldPlan);
    printResult(
      options,
      plans,
      [formatTable(header, plans.map(planRow)), ...heldPlanLines].join('\n'),
    );
  });
}

function planRow({ id, goal, state, moves: migrations, operator }: Plan): readonly string[] {
  const migratedCount = migrations.filter((migration) => migration.state === 'moved').length;
  return [
    id,
    describeGoal(goal),
    state,
    `${migratedCount} of ${migrations.length}`,
    operator ?? '-',
  ];
}

function addRunCommand(parent: Command): void {
  const description = 'run a plan that --dry-run showed';
  const command = addCommand(parent, 'run <id>', description, 'dwcp plan run 7f3a');
  addConnectionOptions(command).action(async (id: string, options: ConnectionOptions) => {
    await withAgent(options, (client) => runAndFollowPlan(client, options, id));
  });
}

function addStopCommand(parent: Command): void {
  const description =
    'start no more migrations of a plan; running ones continue, and held ones are cancelled';
  const command = addCommand(parent, 'stop <id>', description, 'dwcp plan stop 7f3a');
  addConnectionOptions(command).action(async (id: string, options: ConnectionOptions) => {
    const plan = await withAgent(options, (client) => client.stopPlan(id));
    const runningCount = plan.moves.filter(({ state }) => state === 'moving').length;
    const outcomeText =
      usesHeldMigrations(plan) && !plan.isCutOver
        ? 'held migrations are cancelled'
        : 'running migrations continue';
    const text = `plan ${id} is stopped; ${runningCount} ${outcomeText}`;
    printResult(options, plan, text);
  });
}
