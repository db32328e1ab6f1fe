/**
 * `dwcp config`: validates an agent's configuration or prints the effective values, without
 * contacting or starting an agent.
 */
import type { Command } from 'commander';
import { requireConfigFile } from '../../agent/config-file.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';

export function addConfigCommands(program: Command): void {
  const config = program.command('config').description("check or show an agent's configuration");
  config.addHelpText('after', '\nExample:\n  dwcp config check agent.yaml');
  addCommand(
    config,
    'check [file]',
    'validate the keys, certificates and flags file; safe while the agent runs',
    'dwcp config check agent.yaml',
  ).action(runConfigCheck);
  addCommand(
    config,
    'show [file]',
    'print the effective configuration, including defaults and DWCP_ variables',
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
