/** `dwcp service`: prints a systemd unit for this host's agent. It installs nothing. */
import { realpathSync } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { loadConfig } from '../agent-connection.ts';
import { addCommand, type JsonOption, printResult } from '../output.ts';
import { systemdUnit } from '../systemd-unit.ts';

// The path is relative to the compiled file in dist/src/cli/commands.
const PROGRAM = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));

export function addServiceCommand(program: Command): void {
  addCommand(
    program,
    'service',
    'print a systemd unit for the agent of this host',
    'dwcp service --config /etc/dwcp/agent.yaml > /etc/systemd/system/dwcp.service',
  )
    .requiredOption('--config <file>', "the agent's configuration file")
    .action(async (options: JsonOption & { readonly config: string }) => {
      const config = resolve(options.config);
      await loadConfig(config);
      const node = realpathSync(process.execPath);
      const unit = systemdUnit({ node, program: PROGRAM, config });
      printResult(options, { unit }, unit.trimEnd());
    });
}
