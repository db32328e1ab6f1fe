/** Generates the systemd unit for an agent, with the paths of this host. */
import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

export interface ServiceFiles {
  /** All three paths are absolute. */
  readonly node: string;
  readonly program: string;
  readonly config: string;
}

/** The files of the dwcp that is running now. */
export function serviceFiles(config: string): ServiceFiles {
  // The path is relative to the compiled file in dist/src/cli.
  const program = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
  return { node: realpathSync(process.execPath), program, config };
}

export function systemdUnit({ node, program, config }: ServiceFiles): string {
  const command = [node, program, 'agent', '--config', config].map(arg).join(' ');
  return `# /etc/systemd/system/dwcp.service, printed by: dwcp service
[Unit]
Description=dwcp host agent
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart=${command}
ExecReload=/bin/kill -HUP $MAINPID
Restart=always
RestartSec=2
# Guests belong to the host: only the agent ends with its service.
KillMode=process
OOMPolicy=continue
LimitMEMLOCK=infinity
LimitNOFILE=65536
TasksMax=infinity

[Install]
WantedBy=multi-user.target
`;
}

/**
 * Quotes one argument for `ExecStart`, so that systemd does not interpret quotes, `%` specifiers or
 * `$` variables in it.
 */
function arg(text: string): string {
  const escaped = text.replace(/["\\]/g, '\\$&').replaceAll('%', '%%').replaceAll('$', '$$$$');
  return /^[\w./:%@+=-]+$/.test(escaped) ? escaped : `"${escaped}"`;
}
