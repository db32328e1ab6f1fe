/**
 * `dwcp config`: reads and changes the cluster's settings. `check` and `show` read an agent's file
 * instead, without contacting or starting an agent.
 */
import type { Command } from 'commander';
import { requireConfigFile } from '../../agent/config-file.ts';
import { addConnectionOptions, type ConnectionOptions } from '../agent-connection.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';
import { changeSetting, getSettings } from '../settings.ts';

export function addConfigCommands(program: Command): void {
  const config = program
    .command('config')
    .description("change the cluster's settings, or check an agent's file");
  config.addHelpText('after', '\nExample:\n  dwcp config set shutdown.vms migrate');
  const addSettingsCommand = (usage: string, description: string, example: string): Command =>
    addConnectionOptions(addCommand(config, usage, description, `dwcp config ${example}`));
  addSettingsCommand(
    'get [key]',
    "show the cluster's settings on this host, and where each value comes from",
    'get fencing.afterMs',
  ).action(getSettings);
  addSettingsCommand(
    'set <key> <value>',
    'change a setting for the whole cluster, without a restart',
    'set fencing.afterMs 90s',
  ).action(changeSetting);
  addSettingsCommand(
    'unset <key>',
    'return a setting to its default',
    'unset fencing.afterMs',
  ).action((key: string, options: ConnectionOptions) => changeSetting(key, null, options));
  addCommand(
    config,
    'check [file]',
    'validate the keys, certificates and flags file; safe while the agent runs',
    'dwcp config check agent.yaml',
  ).action(runConfigCheck);
  addCommand(
    config,
    'show [file]',
    "print the file with its defaults and DWCP_ variables, but without the cluster's settings",
    'dwcp config show agent.yaml',
  ).action(runConfigShow);
}

async function runConfigCheck(
  pathArgument: string | undefined,
  options: JsonOption,
): Promise<void> {
  const file = requireConfigFile(pathArgument);
  const { config, overrides } = await loadConfigWithEnvOverrides(file);
  const { checkConfig } = await import('../../agent/config-check.ts');
  const warnings = checkConfig(config);
  const lines = [
    `${file} is a valid configuration of ${config.id}`,
    ...overrides.map((name) => `${name} overrides the file`),
    ...warnings.map((warning) => `warning: ${warning}`),
  ];
  printResult(options, { file, node: config.id, overrides, warnings }, lines.join('\n'));
}

async function runConfigShow(pathArgument: string | undefined, options: JsonOption): Promise<void> {
  const file = requireConfigFile(pathArgument);
  const { config, overrides } = await loadConfigWithEnvOverrides(file);
  const { stringify } = await import('yaml');
  const notes = overrides.map((name) => `# ${name} overrides the file`);
  const { hideSecrets } = await import('../../system/fencing-command.ts');
  const redactedConfig: unknown = JSON.parse(JSON.stringify(config, hideSecrets));
  printResult(options, redactedConfig, [...notes, stringify(redactedConfig).trimEnd()].join('\n'));
}

async function loadConfigWithEnvOverrides(file: string) {
  const { loadAgentConfig, overridingEnvVariables } = await import('../../agent/config.ts');
  return { config: loadAgentConfig(file), overrides: overridingEnvVariables(process.env) };
}
