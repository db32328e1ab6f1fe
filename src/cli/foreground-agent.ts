/**
 * Runs an agent as a process: loads the configuration, sets up logging, prints the ready line and
 * handles signals.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type DestinationStream, type Logger, pino } from 'pino';
import { RestartNeeded } from '../actors/consensus/cluster-errors.ts';
import { prepareRejoin } from '../agent/admin-recovery.ts';
import { runAgent } from '../agent/agent.ts';
import { type AgentConfig, loadAgentConfig } from '../agent/config.ts';
import { logLineForPeople } from '../agent/log-line.ts';
import type { DwcpNode } from '../api.ts';
import { DwcpError } from '../util/errors.ts';
import type { AgentOptions } from './commands/agent.ts';
import { makeGuest } from './guest-options.ts';
import type { Library } from './library.ts';
import { printResult } from './output.ts';

export async function runInForeground(
  options: AgentOptions,
  load: () => Promise<Library>,
): Promise<void> {
  const config = loadAgentConfig(options.config);
  const logger = pino(
    { level: config.log.level, base: { node: config.id } },
    process.stderr.isTTY && !options.json ? people : pino.destination({ dest: 2, sync: true }),
  );
  const library = await load();
  let signalled: Promise<NodeJS.Signals> | undefined;
  const signal = (): Promise<NodeJS.Signals> => {
    signalled ??= firstSignal();
    return signalled;
  };
  for (;;) {
    const end = await runOnce({ options, config, library, logger, signal });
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
  readonly signal: () => Promise<NodeJS.Signals>;
}

/** Lets the answer to `dwcp host rejoin` leave before the agent stops. */
const ANSWER_MS = 100;

/** Resolves with the reason once the agent has stopped. */
async function runOnce(run: Run): Promise<NodeJS.Signals | DwcpError | 'rejoin'> {
  const { options, config, library, logger, signal } = run;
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
  const { controlPort, bulkPort } = agent.node.address;
  const { adminPort, metricsPort } = agent;
  logger.info({ controlPort, bulkPort, adminPort, metricsPort }, 'the agent listens');
  printResult(
    options,
    { type: 'ready', node: config.id, controlPort, bulkPort, adminPort, metricsPort },
    `${config.id} is ready: control ${controlPort}, bulk ${bulkPort}, admin ${adminPort}, metrics ${metricsPort}`,
  );
  const reload = (): void => reloadIdentity(agent.node, logger);
  process.on('SIGHUP', reload);
  const end = await Promise.race([signal(), agent.halted, rejoining]);
  if (typeof end === 'string' && end !== 'rejoin') {
    logger.info({ signal: end }, 'stopping; VMs keep running');
  }
  await agent.stop();
  process.off('SIGHUP', reload);
  return end;
}

/**
 * A log destination that prints human-readable lines, for a terminal. With `--json`, or when stderr
 * is a pipe, the log stays JSON.
 */
const people: DestinationStream = {
  write: (line) => void process.stderr.write(`${logLineForPeople(line.trimEnd())}\n`),
};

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
