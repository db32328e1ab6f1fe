/** `dwcp init`, `dwcp join` and `dwcp token`: from installed hosts to a cluster, without editing a file. */
import type { Command } from 'commander';
import { CONFIG_DEFAULT_HELP } from '../../../agent/config-file.ts';
import { addCommand } from '../../output.ts';
import type { SetupOptions } from '../../setup/host-files.ts';
import type { InitOptions } from '../../setup/init.ts';
import type { TokenOptions } from '../../setup/tokens.ts';

const TOKEN_HOURS_OPTION = [
  '--hours <hours>',
  'hours until a token expires, 1 to 720',
  '24',
] as const;

export function addSetupCommands(program: Command): void {
  const init = addCommand(
    program,
    'init [hosts...]',
    'create a cluster on this host, and print a join token for each of the other hosts',
    'dwcp init host-b host-c',
  )
    .option('--name <name>', "this host's name (default: its hostname)")
    .option('--election-ms <ms>', 'election timeout of all hosts; raise it on slow machines')
    .option(
      '--new-cluster',
      'bootstrap again after the data directory was lost; all other hosts must be off',
    )
    .option(...TOKEN_HOURS_OPTION);
  addSetupOptions(init).action(async (hosts: readonly string[], options: InitOptions) =>
    (await import('../../setup/init.ts')).initCluster(hosts, options),
  );
  const join = addCommand(
    program,
    'join <token>',
    'set up this host and join a cluster; "-" reads the token from stdin',
    'dwcp join dwcp1-...',
  );
  addSetupOptions(join).action(async (token: string, options: SetupOptions) =>
    (await import('../../setup/join.ts')).joinWithToken(token, options),
  );
  addCommand(
    program,
    'token <names...>',
    'print a join token for each new host; run it on the host that has the CA',
    'dwcp token host-d',
  )
    .option('--replace', 'first remove the member of that name, which was reinstalled or lost')
    .option('--host-is-fenced', 'with --replace: confirm that the old host runs no VM any more')
    .option(...TOKEN_HOURS_OPTION)
    .option('--config <file>', `the agent's configuration (${CONFIG_DEFAULT_HELP})`)
    .action(async (hosts: readonly string[], options: TokenOptions) =>
      (await import('../../setup/tokens.ts')).printTokens(options, hosts),
    );
}

function addSetupOptions(command: Command): Command {
  return command
    .option(
      '--listen <address>',
      "this host's IP or IP:PORT; the next three ports are used too (default: detected, port 7000)",
    )
    .option(
      '--advertise <address>',
      'HOST or HOST:PORT at which the others reach this host, as behind NAT; forward the next port too (default: --listen)',
    )
    .option('--data-dir <directory>', "the agent's data directory (default: /var/lib/dwcp/NAME)")
    .option(
      '--allow <path>',
      "let VMs from other hosts use this directory or device, besides libvirt's storage pools; repeatable",
      (path, earlierPaths: readonly string[] = []) => [...earlierPaths, path],
    )
    .option('--config <file>', `the configuration to write (${CONFIG_DEFAULT_HELP})`);
}
