/** Every command of `dwcp`. */
import type { Command } from 'commander';
import { addAgentCommand } from './commands/agent.ts';
import { addBenchCommand } from './commands/bench.ts';
import { addCancelCommand } from './commands/cancel.ts';
import { addConfigCommands } from './commands/config.ts';
import { addCutoverCommand } from './commands/cutover.ts';
import { addDemoCommand } from './commands/demo.ts';
import { addDoctorCommand } from './commands/doctor.ts';
import { addEventsCommand } from './commands/events.ts';
import { addEvidenceCommands } from './commands/evidence.ts';
import { addFailoverCommands } from './commands/failover.ts';
import { addGroupCommands } from './commands/group.ts';
import { addHostCommands } from './commands/host.ts';
import { addKeysCommands } from './commands/keys.ts';
import { addLimitCommand } from './commands/limit.ts';
import { addMigrateCommand } from './commands/migrate.ts';
import { addMigrationsCommand } from './commands/migrations.ts';
import { addModeCommand } from './commands/mode.ts';
import { addExplainCommand } from './commands/placement/explain.ts';
import { addForecastCommand } from './commands/placement/forecast.ts';
import { addPlanGoalCommands } from './commands/placement/goals.ts';
import { addMovesCommand, addPlanCommands } from './commands/placement/plan.ts';
import { addBackupCommands } from './commands/recovery.ts';
import { addRelayCommand } from './commands/relay.ts';
import { addRolloutCommands } from './commands/rollout.ts';
import { addServiceCommand } from './commands/service.ts';
import { addSetupCommands } from './commands/setup/cluster.ts';
import { addCompletionCommand } from './commands/setup/completion.ts';
import { addSimCommands } from './commands/sim/sim.ts';
import { addStatusCommand } from './commands/status.ts';
import { addUiCommand } from './commands/ui.ts';
import { addVmCommands } from './commands/vm.ts';
import { createRootCommand } from './root-command.ts';

/** The commands by task, in the order of `dwcp --help` and of the reference. */
const COMMAND_GROUPS: Readonly<Record<string, readonly ((program: Command) => void)[]>> = {
  'Try it:': [addDemoCommand],
  'Set up a host:': [
    addDoctorCommand,
    addSetupCommands,
    addKeysCommands,
    addConfigCommands,
    addAgentCommand,
    addServiceCommand,
    addCompletionCommand,
  ],
  'Run and migrate VMs:': [
    addVmCommands,
    addMigrateCommand,
    addCutoverCommand,
    addLimitCommand,
    addCancelCommand,
    addRelayCommand,
  ],
  'Monitor:': [
    addStatusCommand,
    addEventsCommand,
    addUiCommand,
    addMigrationsCommand,
    addMovesCommand,
  ],
  'Place VMs:': [addPlanGoalCommands, addPlanCommands, addExplainCommand, addForecastCommand],
  'Manage the cluster:': [
    addHostCommands,
    addFailoverCommands,
    addGroupCommands,
    addBackupCommands,
    addModeCommand,
    addRolloutCommands,
    addEvidenceCommands,
  ],
  'Develop dwcp:': [addSimCommands, addBenchCommand],
};

export function buildProgram(): Command {
  const program = createRootCommand();
  for (const [heading, commandAdders] of Object.entries(COMMAND_GROUPS)) {
    program.commandsGroup(heading);
    for (const add of commandAdders) add(program);
  }
  program.commandsGroup('Help:').helpCommand('help [command]', 'show the help of a command');
  return program;
}
