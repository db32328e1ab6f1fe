/** Generates the systemd files for an agent, with the paths of this host. */

import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { EXIT_PERMANENT_FAILURE } from '../agent/lifecycle/exit-status.ts';
import { guardProgramPath, guardUnitFiles } from './guard-unit.ts';
import { RAM_TMPFS_UNIT, ramTmpfsUnitFiles, tmpfsMountScriptPath } from './ram-unit.ts';
import { shutdownUnitFiles } from './shutdown-units.ts';

export interface ServicePaths {
  /** All paths are absolute. */
  readonly node: string;
  readonly program: string;
  readonly config: string;
  /** The agent waits for its mount. By default, the parent of the usual data directories. */
  readonly dataDir?: string;
}

/** The files of the dwcp that is running now. */
export function servicePaths(config: string): ServicePaths {
  // The path is relative to the compiled file in dist/src/cli.
  const program = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
  return { node: realpathSync(process.execPath), program, config };
}

export const AGENT_UNIT = 'dwcp.service';
export const LOCAL_UNIT_DIRECTORY = '/etc/systemd/system';
export const PACKAGED_UNIT_DIRECTORY = '/usr/lib/systemd/system';

/**
 * Every unit and drop-in of a host, by its path in systemd's unit directory. The package installs
 * them, and so do `dwcp init` and `dwcp join` without it. Only the agent's unit is
 * enabled. It pulls in the others, which also starts them at an upgrade.
 */
export function systemdFiles(files: ServicePaths): Readonly<Record<string, string>> {
  return {
    [AGENT_UNIT]: agentUnitText(files),
    ...guardUnitFiles(quoteSystemdArg(guardProgramPath(files.program))),
    ...ramTmpfsUnitFiles(quoteSystemdArg(tmpfsMountScriptPath(files.program))),
    ...shutdownUnitFiles(execLine(files, 'host', 'prepare-shutdown', '--config', files.config)),
  };
}

/** A dwcp command as the value of `ExecStart=` or `ExecStop=`. */
export function execLine({ node, program }: ServicePaths, ...args: string[]): string {
  return [node, program, ...args].map(quoteSystemdArg).join(' ');
}

export function agentUnitText(files: ServicePaths): string {
  return `[Unit]
Description=dwcp host agent
Wants=network-online.target ${RAM_TMPFS_UNIT}
After=network-online.target remote-fs.target
RequiresMountsFor=${quoteSystemdArg(files.dataDir ?? '/var/lib/dwcp')}
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=${execLine(files, 'agent', '--config', files.config)}
ExecReload=/bin/kill -HUP $MAINPID
Restart=always
RestartSec=2
RestartPreventExitStatus=${EXIT_PERMANENT_FAILURE}
# The agent first finds its VMs again, which takes a while on a busy host.
TimeoutStartSec=15min
SyslogIdentifier=dwcp
# The agent's own lines have priorities. Any other is the report of a crash.
SyslogLevel=err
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
function quoteSystemdArg(text: string): string {
  const escaped = text.replace(/["\\]/g, '\\$&').replaceAll('%', '%%').replaceAll('$', '$$$$');
  return /^[\w./:%@+=-]+$/.test(escaped) ? escaped : `"${escaped}"`;
}
