/** `dwcp` itself, without any of its commands. */
import { readFileSync } from 'node:fs';
import { Command, Help } from 'commander';

export function createRootCommand(): Command {
  return new Command('dwcp')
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
}

function packageVersion(): string {
  const text = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  return (JSON.parse(text) as { version: string }).version;
}
