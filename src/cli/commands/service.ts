/** `dwcp service`: prints a systemd unit for this host's agent. It installs nothing. */
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { loadConfig } from '../agent-connection.ts';
import { CONFIG_DEFAULTS, configFileOf } from '../config-file.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';
import { serviceFiles, systemdUnit } from '../systemd-unit.ts';

export function addServiceCommand(program: Command): void {
  addCommand(
    program,
    'service',
    'print a systemd unit for the agent of this host',
    'dwcp service --config /etc/dwcp/agent.yaml > /etc/systemd/system/dwcp.service',
  )
    .option('--config <file>', `the agent's configuration (${CONFIG_DEFAULTS})`)
    .action(async (options: JsonOption & { readonly config?: string }) => {
      const config = resolve(configFileOf(options.config));
      await loadConfig(config);
      const unit = systemdUnit(serviceFiles(config));
      printResult(options, { unit }, unit.trimEnd());
    });
}
