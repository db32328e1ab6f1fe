/**
 * Runs an agent as a process: loads the configuration, sets up logging, reports that it is ready, and
 * handles signals.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, pino } from 'pino';
import { RestartNeeded } from '../actors/consensus/cluster-errors.ts';
import { prepareRejoin } from '../agent/admin-recovery.ts';
import { type RunningAgent, runAgent } from '../agent/agent.ts';
import { type AgentConfig, loadAgentConfig } from '../agent/config.ts';
import { isJournal, logDestination } from '../agent/log/destination.ts';
import type { DwcpNode } from '../api.ts';
import { DwcpError } from '../util/errors.ts';
import type { AgentOptions } from './commands/agent.ts';
import { makeGuest } from './guest-options.ts';
import type { Library } from './library.ts';
import { printResult } from './output.ts';
import { ServiceManager } from './service/service-manager.ts';

export async function runInForeground(
  options: AgentOptions,
  load: () => Promise<Library>,
): Promise<void> {
  const manager = ServiceManager.take();
  try {
    const config = loadAgentConfig(options.config);
    const logger = pino(
      { level: config.log.level, base: { node: config.id } },
      logDestination(options.json ? 'json' : config.log.format),
    );
    await runUntilSignal({ options, config, logger, manager, library: await load() });
  } catch (error) {
    if (manager === null) throw error;
    pino({ base: { node: 'dwcp' } }, logDestination('text')).error(
      { err: error },
      'the agent cannot run',
    );
    process.exit(manager.failed(error));
  }
}

async function runUntilSignal(run: Omit<Run, 'signal'>): Promise<void> {
  const { config, logger } = run;
  let signalled: Promise<NodeJS.Signals> | undefined;
  const signal = (): Promise<NodeJS.Signals> => {
    signalled ??= firstSignal();
    return signalled;
  };
  for (;;) {
    const end = await runOnce({ ...run, signal });
    if (end === 'rejoin') await prepareRejoin(config.dataDir);
    else if (end instanceof RestartNeeded) logger.warn(end.message);
    else if (end instanceof DwcpError) throw end;
    else process.exit(0);
  }
}

interface Run {
  readonly options: AgentOptions;
  readonly config: AgentConfig;
  readonly library: Library;
  readonly logger: Logger;
  readonly manager: ServiceManager | null;
  readonly signal: () => Promise<NodeJS.Signals>;
}

/** Lets the answer to `dwcp host rejoin` leave before the agent stops. */
const ANSWER_MS = 100;

/** Resolves with the reason once the agent has stopped. */
async function runOnce(run: Run): Promise<NodeJS.Signals | DwcpError | 'rejoin'> {
  const { config, library, logger, manager, signal } = run;
  let rejoin = (): void => {};
  const rejoining = new Promise<'rejoin'>((resolve) => {
    rejoin = () => void sleep(ANSWER_MS).then(() => resolve('rejoin'));
  });
  const agent = await runAgent(config, {
    rejoin,
    startNode: library.startNode,
    makeGuest: (kind, name, json) => makeGuest({ library, qemu: config.qemu }, kind, name, json),
    logger,
  });
  const reload = (): void => reloadIdentity(agent.node, logger);
  process.on('SIGHUP', reload);
  const ending = Promise.race([signal(), agent.halted, rejoining]);
  announce(run, agent);
  const end = await ending;
  if (typeof end === 'string' && end !== 'rejoin') {
    logger.info({ signal: end }, 'stopping; VMs keep running');
    manager?.stopping('stopped; VMs keep running');
  }
  await agent.stop();
  process.off('SIGHUP', reload);
  return end;
}

/** Ready means that the ports listen. It cannot wait for a quorum, which needs the other hosts. */
function announce({ options, config, logger, manager }: Run, agent: RunningAgent): void {
  const { controlPort, bulkPort } = agent.node.address;
  const { adminPort, metricsPort } = agent;
  const ports = { controlPort, bulkPort, adminPort, metricsPort };
  const text = `${config.id} is ready: control ${controlPort}, bulk ${bulkPort}, admin ${adminPort}, metrics ${metricsPort}`;
  logger.info(ports, 'the agent listens');
  // The unit takes a line without a priority for an error.
  if (isJournal(1)) process.stdout.write('<6>');
  printResult(options, { type: 'ready', node: config.id, ...ports }, text);
  manager?.ready(text);
}

/**
 * Reloads certificates and the CRL. If a file is invalid, logs the error and keeps the previous
 * ones.
 */
function reloadIdentity(node: DwcpNode, logger: Logger): void {
  try {
    node.reloadIdentity();
    logger.info('reloaded the certificates');
  } catch (error) {
    logger.error({ err: error }, 'cannot reload the certificates; the previous ones stay in use');
  }
}

function firstSignal(): Promise<NodeJS.Signals> {
  return new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, resolve);
  });
}
