/** Starts the agent of a host that was just set up: as a systemd service where that is possible. */

import { spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, openSync, readlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { AgentStatus } from '../../agent/admin/status-wire.ts';
import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { DwcpError } from '../../util/errors.ts';
import { syncPath } from '../../util/replace-file.ts';
import { shell } from '../../util/shell.ts';
import { loadConfig, withAgent } from '../agent-connection.ts';
import { printNote } from '../output.ts';
import {
  AGENT_UNIT,
  LOCAL_UNIT_DIRECTORY,
  PACKAGED_UNIT_DIRECTORY,
  servicePaths,
  systemdFiles,
} from '../systemd-unit.ts';

const AGENT_READY_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 250;

export function reportStep(step: string): void {
  printNote(step);
}

/** Resolves once the agent answers and `isReady`. Leaves a running agent alone. */
export async function startAgent(
  config: string,
  isReady: (status: AgentStatus) => boolean,
): Promise<void> {
  const fetchStatus = (): Promise<AgentStatus | null> =>
    withAgent({ config }, (client) => client.status()).catch((error: DwcpError) => {
      if (error.code === 'ERR_DWCP_PEER_UNREACHABLE') return null;
      throw error;
    });
  let startedAgent = { log: "the agent's log", hasEnded: (): boolean => false };
  if ((await fetchStatus()) === null) {
    const isService = config === DEFAULT_CONFIG_FILE && hasSystemd();
    startedAgent = isService ? startService(config) : await startDetachedAgent(config);
  }
  const untilMs = performance.now() + AGENT_READY_TIMEOUT_MS;
  while (performance.now() < untilMs && !startedAgent.hasEnded()) {
    const status = await fetchStatus();
    if (status !== null && isReady(status)) return;
    await delay(POLL_INTERVAL_MS);
  }
  const what = startedAgent.hasEnded()
    ? 'exited'
    : `was not ready within ${AGENT_READY_TIMEOUT_MS / 1000} s`;
  throw new DwcpError('ERR_DWCP_CLOSED', `the agent ${what}`, {
    hint: `See ${startedAgent.log} for the cause, then repeat this command.`,
  });
}

/** False in another network namespace than systemd's, where a service would lack our addresses. */
function hasSystemd(): boolean {
  if (!existsSync('/run/systemd/system') || process.getuid?.() !== 0) return false;
  return readlinkSync('/proc/1/ns/net') === readlinkSync('/proc/self/ns/net');
}

/** systemd takes a unit that a power cut left empty as masked. */
export function writeUnitFile(file: string, text: string): void {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, text);
  syncPath(file);
}

function startService(config: string) {
  for (const [path, text] of Object.entries(systemdFiles(servicePaths(config)))) {
    const file = join(LOCAL_UNIT_DIRECTORY, path);
    if (existsSync(file) || existsSync(join(PACKAGED_UNIT_DIRECTORY, path))) continue;
    writeUnitFile(file, text);
  }
  for (const args of [['daemon-reload'], ['enable', '--now', AGENT_UNIT]]) {
    const { status, stderr } = spawnSync('systemctl', args, { encoding: 'utf8' });
    if (status === 0) continue;
    const cause =
      (serviceProperty('Result') === 'exit-code' && serviceProperty('StatusText')) || stderr.trim();
    throw new DwcpError('ERR_DWCP_CONFIG', `"${shell`systemctl ${args}`}" failed: ${cause}`, {
      hint: 'Fix that, then repeat this command.',
    });
  }
  reportStep('started and enabled dwcp.service');
  return { log: '"journalctl -u dwcp"', hasEnded: (): boolean => false };
}

/** systemd has given up on an agent whose fault was permanent. Call this once that is fixed. */
export function restartFailedService(config: string): void {
  if (config !== DEFAULT_CONFIG_FILE || !hasSystemd()) return;
  if (serviceProperty('ActiveState') === 'failed') spawnSync('systemctl', ['start', AGENT_UNIT]);
}

function serviceProperty(name: string): string {
  const args = ['show', '--value', '--property', name, AGENT_UNIT];
  return spawnSync('systemctl', args, { encoding: 'utf8' }).stdout.trim();
}

async function startDetachedAgent(config: string) {
  const { node, program } = servicePaths(config);
  const { dataDir } = await loadConfig(config);
  mkdirSync(dirname(dataDir), { recursive: true });
  const log = `${dataDir}.log`;
  const output = openSync(log, 'a', 0o600);
  const agent = spawn(node, [program, 'agent', '--config', config], {
    detached: true,
    cwd: '/',
    stdio: ['ignore', output, output],
  });
  agent.unref();
  reportStep(
    `started the agent (pid ${agent.pid}, log ${log}) without systemd: nothing restarts it`,
  );
  return { log, hasEnded: (): boolean => (agent.exitCode ?? agent.signalCode) !== null };
}
