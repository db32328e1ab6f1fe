/** Finds the agent's configuration file, for a command and for `startAgent`. */
import { existsSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { DwcpError } from '../util/errors.ts';

export const DEFAULT_CONFIG_FILE = '/etc/dwcp/agent.yaml';
export const CONFIG_DEFAULT_HELP: string = `default: $DWCP_CONFIG, or ${DEFAULT_CONFIG_FILE}`;

/** Where the configuration is, or is to be written. */
export function configPath(givenPath: string | undefined): string {
  return givenPath ?? (process.env['DWCP_CONFIG'] || DEFAULT_CONFIG_FILE);
}

/** Null if nothing names a file, and this host has none at the default path. */
export function findConfigFile(givenPath: string | undefined): string | null {
  const path = configPath(givenPath);
  return givenPath !== undefined || path !== DEFAULT_CONFIG_FILE || existsSync(path) ? path : null;
}

export function requireConfigFile(givenPath: string | undefined): string {
  const file = findConfigFile(givenPath);
  if (file !== null) return file;
  throw new DwcpError('ERR_DWCP_USAGE', `this host has no ${DEFAULT_CONFIG_FILE}`, {
    hint: 'Set it up with "dwcp init" or "dwcp join TOKEN", or name its configuration file with --config or DWCP_CONFIG.',
  });
}

/**
 * The local socket of the agent that has the default configuration, or null for any other. Agents in
 * several mount namespaces may share /run, so the inode of their directory tells them apart.
 */
export function localSocketOf(configFile: string): string | null {
  if (configFile !== DEFAULT_CONFIG_FILE || !existsSync(configFile)) return null;
  const { dev, ino } = statSync(dirname(configFile), { bigint: true });
  return `/run/dwcp-admin/${dev}-${ino}`;
}
