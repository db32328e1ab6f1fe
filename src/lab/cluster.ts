/**
 * Runs a cluster (three agents by default) as processes on this machine, with throwaway keys in a
 * temporary directory. `stop` removes all its processes, VMs and files.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { stringify } from 'yaml';
import { AdminClient } from '../agent/admin-client.ts';
import { humanReadableLogLine } from '../agent/log/line.ts';
import { type Authority, createAuthority, issueNodeIdentity } from '../identity/authority.ts';
import { saveNodeIdentity } from '../identity/files.ts';
import type { HostPort } from '../ports/transport.ts';
import { assert } from '../util/assert.ts';
import { DwcpError } from '../util/errors.ts';
import { freePorts } from './free-ports.ts';

const DWCP_BIN_PATH = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
/** On a busy, emulated machine, starting three Node.js processes can take minutes. */
const AGENT_READY_TIMEOUT_MS = 300_000;
const AGENT_EXIT_TIMEOUT_MS = 3_000;
/** How many of an agent's last log lines are quoted when it fails to start. */
const LOG_LINES_KEPT = 20;
const DEFAULT_NODE_IDS = ['a', 'b', 'c'] as const;

export interface DemoCluster {
  readonly directory: string;
  /** The data directories, in the order of `nodes`. */
  readonly dataDirs: readonly string[];
  readonly clients: ReadonlyMap<string, AdminClient>;
  /** The pid of the node's most recently started agent. */
  pid(node: string): number;
  /** Kills the agent with SIGKILL. Its VMs keep running. */
  crash(node: string): Promise<void>;
  /** Resolves when the agent's process has exited, for any reason. */
  waitForExit(node: string): Promise<void>;
  /** Restarts a crashed agent on its existing data directory. */
  restart(node: string): Promise<void>;
  stop(): Promise<void>;
}

/** The part of the admin client that the scenario uses. */
export type DemoClient = Pick<AdminClient, 'status' | 'guests' | 'startGuest' | 'migrate'>;

export interface DemoClusterOptions {
  /** Extra configuration keys for every agent. */
  readonly settings?: Readonly<Record<string, unknown>>;
  /**
   * Configuration keys that differ between agents. `directory` is the cluster's temporary
   * directory.
   */
  readonly settingsOf?: (directory: string, node: string) => Readonly<Record<string, unknown>>;
  /** The host names. Default: a, b and c. */
  readonly nodes?: readonly string[];
  /**
   * The `nodes` that are left out of all `peers` lists, so that they have to join the cluster by
   * address.
   */
  readonly joining?: readonly string[];
  /** The JavaScript file to run as an agent. Default: `dwcp` itself. */
  readonly program?: string | ((node: string) => string | null);
  /** Address of the host of each agent; default 127.0.0.1. */
  readonly hosts?: Readonly<Record<string, string>>;
  /** A command prefix for an agent, such as one that enters its network namespace. */
  readonly prefix?: (node: string) => readonly string[];
  /** The address at which this process reaches an agent's admin address. Default: the same. */
  readonly reach?: (node: string, address: HostPort) => Promise<HostPort>;
  /** Extra arguments for an agent, for use by a custom `program`. */
  readonly flags?: (directory: string, node: string) => readonly string[];
  /** Variables that override the environment of the agent of `node`. */
  readonly environment?: (directory: string, node: string) => Readonly<Record<string, string>>;
  /** Aborting this during startup stops the agents, cleans up and rejects. */
  readonly signal?: AbortSignal;
}

interface AgentProcess {
  readonly process: ChildProcess;
  readonly log: string[];
}

export async function startDemoCluster(options: DemoClusterOptions = {}): Promise<DemoCluster> {
  const nodes = options.nodes ?? DEFAULT_NODE_IDS;
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-demo-'));
  const clients = new Map<string, AdminClient>();
  const agents = new Map<string, AgentProcess>();
  let isStopping = false;
  const start = async (node: string): Promise<void> => {
    if (isStopping) throw startupCancelledError();
    const agent = spawnAgent({
      program: agentProgramOf(options, node),
      prefix: options.prefix?.(node) ?? [],
      config: configFile(directory, node),
      flags: options.flags?.(directory, node) ?? [],
      environment: options.environment?.(directory, node) ?? {},
    });
    agents.set(node, agent);
    await awaitAgentReady(node, agent);
  };
  const pid = (node: string): number => {
    const agentPid = agents.get(node)?.process.pid;
    assert(agentPid !== undefined, `agent ${node} was started`);
    return agentPid;
  };
  const waitForExit = async (node: string): Promise<void> => {
    const child = agents.get(node)?.process;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    await new Promise((resolve) => child.once('exit', resolve));
  };
  const crash = (node: string): Promise<void> => {
    const exitPromise = waitForExit(node);
    agents.get(node)?.process.kill('SIGKILL');
    return exitPromise;
  };
  let startupPromise: Promise<unknown> = Promise.resolve();
  let stopping: Promise<void> | null = null;
  const stopAll = async () => {
    isStopping = true;
    for (const client of clients.values()) client.close();
    await Promise.all([...agents.values()].map(stopAgent));
    // Wait for any agent that is still starting, since it may write to the directory removed below.
    await startupPromise;
    killLeftoverVms(directory);
    rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 });
  };
  const stop = () => {
    stopping ??= stopAll();
    return stopping;
  };
  try {
    const authority = await createAuthority();
    const operator = await issueNodeIdentity(authority, 'operator');
    const ports = await freePorts(nodes.length * 2);
    const hostOf = (node: string) => options.hosts?.[node] ?? '127.0.0.1';
    const addressOf = (node: string, index: number) => `${hostOf(node)}:${ports[index]}`;
    const agentStarts = nodes.map(async (id, index) => {
      const peers = nodes.flatMap((peer, at) =>
        peer === id || options.joining?.some((node) => node === id || node === peer)
          ? []
          : [{ id: peer, address: addressOf(peer, at) }],
      );
      await writeAgentConfig(directory, authority, id, {
        ...options.settings,
        ...options.settingsOf?.(directory, id),
        listen: addressOf(id, index),
        admin: { listen: addressOf(id, index + nodes.length), operators: ['operator'] },
        peers,
      });
      await start(id);
      return ports[index + nodes.length] ?? 0;
    });
    startupPromise = Promise.allSettled(agentStarts);
    const adminPorts = await Promise.race([
      Promise.all(agentStarts),
      rejectOnAbort(options.signal),
    ]);
    for (const [index, id] of nodes.entries()) {
      const ownAddress = { host: hostOf(id), port: adminPorts[index] ?? 0 };
      const address = (await options.reach?.(id, ownAddress)) ?? ownAddress;
      clients.set(id, new AdminClient({ address, identity: operator, expectedNode: id }));
    }
    const dataDirs = nodes.map((id) => dataDir(directory, id));
    return { directory, dataDirs, clients, pid, crash, waitForExit, restart: start, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

function agentProgramOf({ program }: DemoClusterOptions, node: string): string {
  return (typeof program === 'function' ? program(node) : program) ?? DWCP_BIN_PATH;
}

/** Rejects when `signal` is aborted, and never resolves. */
function rejectOnAbort(signal: AbortSignal | undefined): Promise<never> {
  return new Promise((_, reject) => {
    if (signal?.aborted) reject(startupCancelledError());
    signal?.addEventListener('abort', () => reject(startupCancelledError()), { once: true });
  });
}

function startupCancelledError(): DwcpError {
  return new DwcpError('ERR_DWCP_CANCELLED', 'the demo cluster was stopped during startup');
}

async function writeAgentConfig(
  directory: string,
  authority: Authority,
  id: string,
  settings: object,
): Promise<void> {
  const identity = saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
  const document = {
    id,
    log: { level: 'warn' },
    metrics: { listen: '127.0.0.1:0' },
    ...settings,
    dataDir: dataDir(directory, id),
    identity,
  };
  writeFileSync(configFile(directory, id), stringify(document));
}

function dataDir(directory: string, id: string): string {
  return join(directory, id, 'data');
}

function configFile(directory: string, id: string): string {
  return join(directory, `${id}.yaml`);
}

interface SpawnOptions {
  readonly program: string;
  readonly prefix: readonly string[];
  readonly config: string;
  readonly flags: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
}

function spawnAgent({ program, prefix, config, flags, environment }: SpawnOptions): AgentProcess {
  // The operator's DWCP_ variables are dropped, because they would override the demo's configuration.
  // An agent trusts only its cluster's CA, and Node 20 would parse the extra ones at every start.
  const inheritedEnv = Object.entries(process.env).filter(
    ([name]) => !name.startsWith('DWCP_') && name !== 'NODE_EXTRA_CA_CERTS',
  );
  const args = ['agent', '--json', '--config', config, ...flags];
  const command = [...prefix, process.execPath, program, ...args];
  const [first = process.execPath, ...rest] = command;
  const child = spawn(first, rest, {
    env: { ...Object.fromEntries(inheritedEnv), DWCP_NO_SETUP: '1', ...environment },
    stdio: ['ignore', 'pipe', 'pipe'],
    // Use a separate process group, so that Ctrl-C reaches only the demo, which then stops its
    // agents cleanly.
    detached: true,
  });
  const log: string[] = [];
  createInterface({ input: child.stderr }).on('line', (json) => {
    const line = humanReadableLogLine(json);
    log.push(line);
    if (log.length > LOG_LINES_KEPT) log.shift();
    process.stderr.write(`${line}\n`);
  });
  return { process: child, log };
}

function awaitAgentReady(id: string, agent: AgentProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    const refuse = (why: string) =>
      reject(
        new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `agent ${id} ${why}: ${agent.log.join(' | ')}`, {
          hint: '"dwcp doctor" says what this machine lacks.',
        }),
      );
    const timer = setTimeout(() => refuse('did not become ready in time'), AGENT_READY_TIMEOUT_MS);
    agent.process.once('exit', (code, signal) => {
      clearTimeout(timer);
      refuse(`exited with ${signal ?? code}`);
    });
    // Wait for the agent's "ready" line. Other lines, such as the error of a failed start, are
    // ignored: the exit listener above handles that case.
    createInterface({ input: agent.process.stdout ?? process.stdin }).on('line', (line) => {
      if (!line.startsWith('{"type":"ready"')) return;
      clearTimeout(timer);
      resolve();
    });
  });
}

async function stopAgent(agent: AgentProcess): Promise<void> {
  const child = agent.process;
  if (child.exitCode !== null || child.signalCode !== null) return;
  await new Promise<void>((resolve) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), AGENT_EXIT_TIMEOUT_MS);
    child.once('exit', () => {
      clearTimeout(timer);
      resolve();
    });
    child.kill('SIGTERM');
  });
}

/**
 * Kills the demo's VMs, which by design outlive their agents. They are recognized by the demo's
 * directory in their command line.
 */
function killLeftoverVms(directory: string): void {
  for (const entry of readdirSync('/proc')) {
    const pid = Number(entry);
    if (!Number.isInteger(pid) || pid === process.pid) continue;
    try {
      const args = readFileSync(`/proc/${entry}/cmdline`, 'utf8');
      if (args.includes(`${directory}/`)) process.kill(pid, 'SIGKILL');
    } catch {
      // The process has ended or cannot be inspected.
    }
  }
}
