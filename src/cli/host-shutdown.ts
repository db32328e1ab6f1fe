/** `dwcp host prepare-shutdown`: follows the agent until the host may go down. */

import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { setTimeout as delay } from 'node:timers/promises';
import { requireConfigFile } from '../agent/config-file.ts';
import { isInGuestScope } from '../hypervisors/process/control-group.ts';
import { allPids, linkTargetOf } from '../hypervisors/process/find.ts';
import { isQemuProgram } from '../hypervisors/process/programs.ts';
import { pressPowerButtons } from '../hypervisors/qemu/guest/power-buttons.ts';
import { unmanagedQemus } from '../hypervisors/qemu/real/unmanaged-qemus.ts';
import { DEFAULT_SHUTDOWN, type ShutdownProgress } from '../ports/shutdown.ts';
import { HOST_FILES } from '../system/host-files.ts';
import { DwcpError } from '../util/errors.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { printResult } from './output.ts';
import { reportStep } from './setup/agent-start.ts';
import { AGENT_UNIT, servicePaths } from './systemd-unit.ts';

export interface PrepareShutdownOptions extends ConnectionOptions {
  readonly powerOff?: true;
  readonly fromSystemd?: true;
}

const POLL_INTERVAL_MS = 250;
const SERVICE_START_TIMEOUT_MS = 90_000;

export async function prepareShutdown(options: PrepareShutdownOptions): Promise<void> {
  const progress = await (options.fromSystemd
    ? prepareIfHostShuttingDown(options)
    : followShutdown(options, options.powerOff === true));
  if (progress === null)
    return reportStep('the host is not shutting down, so its VMs keep running');
  const { remaining, killed } = progress;
  if (remaining.length > 0) {
    throw new DwcpError('ERR_DWCP_TIMEOUT', `could not shut down ${remaining.join(', ')}`, {
      hint: 'Their processes hang, or their migrations are undecided. See: dwcp vm list',
    });
  }
  const killedSuffix = killed.length === 0 ? '' : `; had to kill ${killed.join(', ')}`;
  printResult(options, progress, `no VM is left, and the host may go down${killedSuffix}`);
}

/** Null if only the unit is being stopped, as by an upgrade of the package. */
async function prepareIfHostShuttingDown(
  options: PrepareShutdownOptions,
): Promise<ShutdownProgress | null> {
  const jobs = execFileSync('systemctl', ['list-jobs', '--no-legend'], { encoding: 'utf8' });
  if (!/\sshutdown\.target\s+start\s/.test(jobs)) return null;
  startLibvirt();
  const isPowerOff = /\s(?:poweroff|halt)\.target\s+start\s/.test(jobs);
  try {
    return await followShutdown(options, isPowerOff).catch((error: unknown) => {
      if (!isAgentUnreachable(error)) throw error;
      // The agent may have been stopped on purpose, so it is started only where a guest needs it.
      return hasVmProcess()
        ? prepareShutdownWithNewAgent(options)
        : { isOver: true, remaining: [], killed: [] };
    });
  } catch (error) {
    reportStep('no agent can be used; pressing the power buttons of the VMs directly');
    killAgent();
    await new Promise<void>((done) =>
      pressPowerButtons(unmanagedQemus(), DEFAULT_SHUTDOWN.timeoutMs, done),
    );
    throw error;
  }
}

function hasVmProcess(): boolean {
  return allPids().some(
    (pid) => isInGuestScope(pid) || isQemuProgram(linkTargetOf(`/proc/${pid}/exe`)),
  );
}

/** A domain's power button needs libvirt's daemon, which its socket cannot start any more. */
function startLibvirt(): void {
  if (!HOST_FILES.listDirectory('/run/libvirt/qemu').some((name) => name.endsWith('.xml'))) return;
  const systemctlSucceeds = (...args: readonly string[]): boolean =>
    spawnSync('systemctl', args, { timeout: SERVICE_START_TIMEOUT_MS }).status === 0;
  if (systemctlSucceeds('is-active', 'libvirtd', 'virtqemud')) return;
  const daemon = systemctlSucceeds('is-enabled', 'virtqemud.socket') ? 'virtqemud' : 'libvirtd';
  const isStarted = systemctlSucceeds('start', '--job-mode=ignore-dependencies', daemon);
  reportStep(
    `${isStarted ? 'started' : 'cannot start'} ${daemon}, which the domains need to shut down`,
  );
}

/** Frees the data directory, and the QMP sockets, which take one client each. */
function killAgent(): void {
  spawnSync('systemctl', ['kill', '--kill-who=main', '--signal=KILL', AGENT_UNIT]);
}

/** systemd restarts no service during a shutdown, so a dead or hung agent is replaced here. */
async function prepareShutdownWithNewAgent(
  options: PrepareShutdownOptions,
): Promise<ShutdownProgress> {
  reportStep('the agent does not answer; starting one to shut the VMs down');
  killAgent();
  const { node, program, config } = servicePaths(requireConfigFile(options.config));
  const agent = spawn(node, [program, 'agent', '--config', config], { stdio: ['ignore', 2, 2] });
  // systemd ends it with this unit.
  agent.unref();
  const untilMs = performance.now() + SERVICE_START_TIMEOUT_MS;
  for (;;) {
    try {
      // This agent ends before libvirt's own domains do, so fencing must wait as for a reboot.
      return await followShutdown(options, false);
    } catch (error) {
      if (!isAgentUnreachable(error) || hasEnded(agent) || performance.now() > untilMs) {
        agent.kill('SIGKILL');
        throw error;
      }
      await delay(POLL_INTERVAL_MS);
    }
  }
}

function followShutdown(
  options: PrepareShutdownOptions,
  isPowerOff: boolean,
): Promise<ShutdownProgress> {
  return withAgent(options, async (client) => {
    let lastOutput = '';
    for (;;) {
      const progress = await client.call('prepareShutdown', { isPowerOff });
      if (progress.isOver) return progress;
      const remaining = progress.remaining.join(', ');
      if (remaining !== lastOutput && remaining !== '') reportStep(`waiting for ${remaining}`);
      lastOutput = remaining;
      await delay(POLL_INTERVAL_MS);
    }
  });
}

function isAgentUnreachable(error: unknown): boolean {
  const unreachableCodes = ['ERR_DWCP_PEER_UNREACHABLE', 'ERR_DWCP_TIMEOUT', 'ERR_DWCP_CLOSED'];
  return error instanceof DwcpError && unreachableCodes.includes(error.code);
}

function hasEnded({ exitCode, signalCode }: ChildProcess): boolean {
  return (exitCode ?? signalCode) !== null;
}
