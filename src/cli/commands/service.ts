/** `dwcp service`: prints a systemd unit for this host's agent, or writes all of dwcp's units. */
import { mkdirSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { Command } from 'commander';
import { CONFIG_DEFAULT_HELP, requireConfigFile } from '../../agent/config-file.ts';
import { loadConfig } from '../agent-connection.ts';
import { writeText } from '../files.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';
import { agentUnitText, type ServicePaths, servicePaths, systemdFiles } from '../systemd-unit.ts';

interface ServiceOptions extends JsonOption {
  readonly config?: string;
  readonly write?: string;
}

export function addServiceCommand(program: Command): void {
  addCommand(
    program,
    'service',
    'print a systemd unit for the agent of this host',
    'dwcp service --write /etc/systemd/system',
  )
    .option('--config <file>', `the agent's configuration (${CONFIG_DEFAULT_HELP})`)
    .option(
      '--write <directory>',
      'write it there, with the units for the guard, shutdown and shared RAM',
    )
    .action(async (options: ServiceOptions) => {
      const config = resolve(requireConfigFile(options.config));
      const service = { ...servicePaths(config), dataDir: (await loadConfig(config)).dataDir };
      if (options.write !== undefined) {
        const files = writeUnits(options.write, service);
        return printResult(options, { files }, files.map((file) => `wrote ${file}`).join('\n'));
      }
      const unit = agentUnitText(service);
      printResult(options, { unit }, unit.trimEnd());
    });
}

function writeUnits(directory: string, service: ServicePaths): readonly string[] {
  return Object.entries(systemdFiles(service)).map(([name, text]) => {
    const path = join(directory, name);
    if (name.includes('/')) mkdirSync(dirname(path), { recursive: true });
    writeText(path, text);
    return path;
  });
}
