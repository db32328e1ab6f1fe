/** The `dwcp` command: parses, runs one command, and turns every failure into an exit code. */

import { readFileSync } from 'node:fs';
import { Command, CommanderError } from 'commander';
import { DwcpError } from '../util/errors.ts';
import { addAgentCommand } from './commands/agent.ts';
import { addBenchCommand } from './commands/bench.ts';
import { addCancelCommand } from './commands/cancel.ts';
import { addConfigCommands } from './commands/config.ts';
import { addDemoCommand } from './commands/demo.ts';
import { addDoctorCommand } from './commands/doctor.ts';
import { addEvidenceCommands } from './commands/evidence.ts';
import { addGroupCommands } from './commands/group.ts';
import { addHostCommands } from './commands/host.ts';
import { addKeysCommands } from './commands/keys.ts';
import { addLimitCommand } from './commands/limit.ts';
import { addMigrateCommand } from './commands/migrate.ts';
import { addMigrationsCommand } from './commands/migrations.ts';
import { addModeCommand } from './commands/mode.ts';
import { addExplainCommand } from './commands/placement/explain.ts';
import { addForecastCommand } from './commands/placement/forecast.ts';
import { addGoalCommands } from './commands/placement/goals.ts';
import { addPlanCommands } from './commands/placement/plan.ts';
import { addRelayCommand } from './commands/relay.ts';
import { addRolloutCommands } from './commands/rollout.ts';
import { addServiceCommand } from './commands/service.ts';
import { addSimCommands } from './commands/sim/sim.ts';
import { addStatusCommand } from './commands/status.ts';
import { addUiCommand } from './commands/ui.ts';
import { addVmCommands } from './commands/vm.ts';
import { exitCodeOf, printFailure } from './output.ts';

/** Sets `process.exitCode`: 0 success, 1 failure, 2 wrong usage. */
export async function main(argv: string[]): Promise<void> {
  process.stdout.on('error', endWithReader);
  try {
    await buildProgram().parseAsync(argv, { from: 'user' });
  } catch (thrown) {
    if (thrown instanceof CommanderError && thrown.exitCode === 0) return;
    const error = thrown instanceof CommanderError ? usageError(thrown) : thrown;
    printFailure(error, argv.includes('--json'));
    process.exitCode = exitCodeOf(error);
  }
}

/** A reader that has seen enough, such as `head`, ends the command, and nothing has failed. */
function endWithReader(error: NodeJS.ErrnoException): void {
  if (error.code !== 'EPIPE') throw error;
  process.exit(0);
}

export function buildProgram(): Command {
  const program = new Command('dwcp')
    .description('Moves running VMs between hosts and agrees on who owns them.')
    .version(packageVersion(), '--version')
    .helpOption('--help', 'how to use it, with an example')
    .showHelpAfterError(false)
    .exitOverride()
    .configureOutput({ outputError: () => {} });
  addDemoCommand(program);
  addAgentCommand(program);
  addConfigCommands(program);
  addStatusCommand(program);
  addUiCommand(program);
  addRolloutCommands(program);
  addVmCommands(program);
  addMigrateCommand(program);
  addLimitCommand(program);
  addModeCommand(program);
  addCancelCommand(program);
  addMigrationsCommand(program);
  addGoalCommands(program);
  addForecastCommand(program);
  addExplainCommand(program);
  addPlanCommands(program);
  addGroupCommands(program);
  addHostCommands(program);
  addDoctorCommand(program);
  addSimCommands(program);
  addBenchCommand(program);
  addKeysCommands(program);
  addEvidenceCommands(program);
  addRelayCommand(program);
  addServiceCommand(program);
  return program;
}

function usageError(thrown: CommanderError): DwcpError {
  const helpShown = thrown.code === 'commander.help';
  const message = helpShown ? 'no command given' : thrown.message.replace(/^error: /, '');
  return new DwcpError('ERR_DWCP_USAGE', message, {
    hint: 'Run "dwcp --help", or "dwcp COMMAND --help" for one command with an example.',
  });
}

function packageVersion(): string {
  const text = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  return (JSON.parse(text) as { version: string }).version;
}
