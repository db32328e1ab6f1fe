/** The `dwcp` command: parses, runs one command, and turns every failure into an exit code. */

import { type Command, CommanderError } from 'commander';
import { DwcpError } from '../util/errors.ts';
import { exitCodeOf, printFailure } from './output.ts';
import { createRootCommand } from './root-command.ts';

/** The everyday commands, which start without loading the others. */
const LOADERS_BY_COMMAND = new Map<unknown, () => Promise<(program: Command) => void>>([
  ['host', async () => (await import('./commands/host.ts')).addHostCommands],
  ['migrate', async () => (await import('./commands/migrate.ts')).addMigrateCommand],
  ['status', async () => (await import('./commands/status.ts')).addStatusCommand],
  ['vm', async () => (await import('./commands/vm.ts')).addVmCommands],
]);

/** Sets `process.exitCode`: 0 success, 1 failure, 2 wrong usage. */
export async function main(argv: string[]): Promise<void> {
  process.stdout.on('error', exitOnClosedPipe);
  let vm: string | null = null;
  try {
    const program = (await programFor(argv[0])).hook('preAction', (_program, command) => {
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

async function programFor(command: string | undefined): Promise<Command> {
  const addCommand = await LOADERS_BY_COMMAND.get(command)?.();
  if (addCommand === undefined) return (await import('./program.ts')).buildProgram();
  const program = createRootCommand();
  addCommand(program);
  return program;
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

function usageError(thrown: CommanderError): DwcpError {
  const helpShown = thrown.code === 'commander.help';
  const message = helpShown ? 'no command given' : thrown.message.replace(/^error: /, '');
  return new DwcpError('ERR_DWCP_USAGE', message, {
    hint: 'Run "dwcp --help", or "dwcp COMMAND --help" for one command with an example.',
  });
}
