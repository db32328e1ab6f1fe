/** The `dwcp` command: parses, runs one command, and turns every failure into an exit code. */

import { readFileSync } from 'node:fs';
import { Command, CommanderError, Help } from 'commander';
import { DwcpError } from '../util/errors.ts';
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
import { exitCodeOf, printFailure } from './output.ts';

/** Sets `process.exitCode`: 0 success, 1 failure, 2 wrong usage. */
export async function main(argv: string[]): Promise<void> {
  process.stdout.on('error', exitOnClosedPipe);
  let vm: string | null = null;
  try {
    const program = buildProgram().hook('preAction', (_program, command) => {
      vm = vmArgumentOf(command);
    });
    await program.parseAsync(argv, { from: 'user' });
  } catch (thrown) {
    if (thrown instanceof CommanderError && thrown.exitCode === 0) return;
    const error = thrown instanceof CommanderError ? usageError(thrown) : thrown;
    printFailure(error, argv.includes('--json'), vm);
    process.exitCode = exitCodeOf(error);
  }
}

/** The VM that the command is about, or null if its first argument is not a VM. */
function vmArgumentOf(command: Command): string | null {
  return command.registeredArguments[0]?.name() === 'vm' ? (command.args[0] ?? null) : null;
}

/** Exits successfully when the reader of stdout closes the pipe early, as `head` does. */
function exitOnClosedPipe(error: NodeJS.ErrnoException): void {
  if (error.code !== 'EPIPE') throw error;
  process.exit(0);
}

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
  const program = new Command('dwcp')
    .description('Live-migrates VMs between hosts, and makes sure that no VM ever runs twice.')
    .version(packageVersion(), '--version', 'print the version')
    .helpOption('-h, --help', 'show this help')
    .addHelpText(
      'after',
      '\nRun "dwcp COMMAND --help" for the options of a command and an example.',
    )
    .configureHelp({
      subcommandTerm: (command) => new Help().subcommandTerm(command).replace(' [options]', ''),
    })
    .showHelpAfterError(false)
    .exitOverride()
    .configureOutput({ outputError: () => {} });
  for (const [heading, commandAdders] of Object.entries(COMMAND_GROUPS)) {
    program.commandsGroup(heading);
    for (const add of commandAdders) add(program);
  }
  program.commandsGroup('Help:').helpCommand('help [command]', 'show the help of a command');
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
