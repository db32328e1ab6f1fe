/**
 * Runs an agent as a process: loads the configuration, sets up logging, prints the ready line and
 * handles signals.
 */
import { type DestinationStream, type Logger, pino } from 'pino';
import { runAgent } from '../agent/agent.ts';
import { loadAgentConfig } from '../agent/config.ts';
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
  const agent = await runAgent(config, {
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
  process.on('SIGHUP', () => reloadIdentity(agent.node, logger));
  const end = await Promise.race([firstSignal(), agent.halted]);
  if (end instanceof DwcpError) {
    await agent.stop();
    throw end;
  }
  logger.info({ signal: end }, 'stopping; VMs keep running');
  await agent.stop();
  process.exit(0);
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
