/** Starts an agent from its configuration file, for `startAgent` and for `dwcp agent`. */
import { type Logger, pino } from 'pino';
import type { Agent, StartAgentOptions } from '../../api/agent.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { AgentDependencies } from '../agent.ts';
import { loadAgentConfig } from '../config.ts';
import { configFileOf } from '../config-file.ts';
import type { LogFormat } from '../config-schema.ts';
import { type GuestMakers, makeGuest } from '../guest-options.ts';
import { logDestination } from '../log/destination.ts';
import { ManagedProcess } from './managed-process.ts';
import { acceptAgentOptions } from './options.ts';
import { RestartingAgent } from './restarting-agent.ts';

/** What differs between the library and the command. */
export interface Launcher {
  readonly load: () => Promise<GuestMakers['library'] & Pick<AgentDependencies, 'startNode'>>;
  /** Overrides `log.format`. */
  readonly logFormat?: LogFormat | undefined;
  /** Called at each start, before systemd hears of it. */
  readonly onReady?: (fields: Readonly<Record<string, unknown>>, text: string) => void;
  /** Reports a halt and ends the process, in place of the agent. Not called under systemd. */
  readonly onHalt?: (error: DwcpError) => void;
}

export async function launchAgent(
  rawOptions: StartAgentOptions,
  launcher: Launcher,
): Promise<Agent> {
  const managed = rawOptions?.manageProcess === true ? new ManagedProcess() : null;
  try {
    return await launch(acceptAgentOptions(rawOptions), launcher, managed);
  } catch (error) {
    managed?.exitUnderSystemd(error);
    throw error;
  }
}

async function launch(
  options: StartAgentOptions,
  launcher: Launcher,
  managed: ManagedProcess | null,
): Promise<Agent> {
  const { actors, onStart, onFatal } = options;
  const config = loadAgentConfig(configFileOf(options.config));
  const logger: Logger =
    options.logger ??
    pino(
      { level: config.log.level, base: { node: config.id } },
      logDestination(launcher.logFormat ?? config.log.format),
    );
  const library = await launcher.load();
  const agent: RestartingAgent = await RestartingAgent.start(config, {
    startNode: (own) =>
      library.startNode({ ...own, ...(actors && { actors }), ...(onFatal && { onFatal }) }),
    makeGuest: (kind, name, json) => makeGuest({ library, qemu: config.qemu }, kind, name, json),
    logger,
    onStart,
    // Ready means that the ports listen. It cannot wait for a quorum, which needs the other hosts.
    onReady: ({ node, adminPort, metricsPort }) => {
      const { controlPort, bulkPort } = node.address;
      const ports = { controlPort, bulkPort, adminPort, metricsPort };
      const text = `${config.id} is ready: control ${controlPort}, bulk ${bulkPort}, admin ${adminPort}, metrics ${metricsPort}`;
      // Whoever hears that the agent is ready may signal it at once.
      managed?.handleSignals(() => agent, logger);
      logger.info(ports, 'the agent listens');
      launcher.onReady?.({ node: config.id, ...ports }, text);
      managed?.ready(text);
    },
  });
  const report = (error: DwcpError): void => {
    managed?.exitUnderSystemd(error);
    if (launcher.onHalt !== undefined) return launcher.onHalt(error);
    logger.error({ err: error }, 'the agent has halted; VMs keep running');
    if (managed !== null) process.exit(1);
  };
  const halted = new Promise<DwcpError>((resolve) => {
    void agent.ended.then((error) => {
      managed?.releaseSignals();
      if (error === null) return;
      report(error);
      resolve(error);
    });
  });
  const stop = (): Promise<void> => agent.stop();
  return {
    get node() {
      return agent.lendNode();
    },
    halted,
    stop,
    [Symbol.asyncDispose]: stop,
  };
}
