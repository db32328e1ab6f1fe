/** Starts an agent from its configuration file, for `startAgent` and for `dwcp agent`. */
import { type Logger, pino } from 'pino';
import type { Agent, StartAgentOptions } from '../../api/agent.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { AgentDependencies } from '../agent.ts';
import { loadAgentConfig } from '../config.ts';
import { localSocketOf, requireConfigFile } from '../config-file.ts';
import type { LogFormat } from '../config-schema.ts';
import { type GuestFactories, makeGuest } from '../guest-options.ts';
import { logDestination } from '../log/destination.ts';
import { ManagedAgentProcess } from './managed-process.ts';
import { validateAgentOptions } from './options.ts';
import { RestartingAgent } from './restarting-agent.ts';

/** What differs between the library and the command. */
export interface LaunchHooks {
  readonly loadLibrary: () => Promise<
    GuestFactories['library'] & Pick<AgentDependencies, 'startNode'>
  >;
  /** Overrides `log.format`. */
  readonly logFormat?: LogFormat | undefined;
  /** Called at each start, before systemd hears of it. */
  readonly onReady?: (fields: Readonly<Record<string, unknown>>, text: string) => void;
  /** Reports a halt and ends the process, in place of the agent. Not called under systemd. */
  readonly onHalt?: (error: DwcpError) => void;
}

export async function launchAgent(
  rawOptions: StartAgentOptions,
  hooks: LaunchHooks,
): Promise<Agent> {
  const managedProcess = rawOptions?.manageProcess === true ? new ManagedAgentProcess() : null;
  try {
    return await launch(validateAgentOptions(rawOptions), hooks, managedProcess);
  } catch (error) {
    managedProcess?.exitIfUnderSystemd(error);
    throw error;
  }
}

async function launch(
  options: StartAgentOptions,
  hooks: LaunchHooks,
  managedProcess: ManagedAgentProcess | null,
): Promise<Agent> {
  const { actors, onStart, onFatal } = options;
  const configFile = requireConfigFile(options.config);
  const config = loadAgentConfig(configFile);
  const logger: Logger =
    options.logger ??
    pino(
      { level: config.log.level, base: { node: config.id } },
      logDestination(hooks.logFormat ?? config.log.format),
    );
  const library = await hooks.loadLibrary();
  const agent: RestartingAgent = await RestartingAgent.start(config, {
    startNode: (nodeOptions) =>
      library.startNode({ ...nodeOptions, ...(actors && { actors }), ...(onFatal && { onFatal }) }),
    makeGuest: (kind, name, json) => makeGuest({ library, qemu: config.qemu }, kind, name, json),
    logger,
    localSocket: localSocketOf(configFile),
    onStart,
    // Ready means that the ports listen. It cannot wait for a quorum, which needs the other hosts.
    onReady: ({ node, adminPort, metricsPort }) => {
      const { controlPort, bulkPort } = node.address;
      const ports = { controlPort, bulkPort, adminPort, metricsPort };
      const text = `${config.id} is ready: control ${controlPort}, bulk ${bulkPort}, admin ${adminPort}, metrics ${metricsPort}`;
      // Whoever hears that the agent is ready may signal it at once.
      managedProcess?.handleSignals(() => agent, logger);
      logger.info(ports, 'the agent listens');
      hooks.onReady?.({ node: config.id, ...ports }, text);
      managedProcess?.ready(text);
    },
  });
  const reportHalt = (error: DwcpError): void => {
    managedProcess?.exitIfUnderSystemd(error);
    if (hooks.onHalt !== undefined) return hooks.onHalt(error);
    logger.error({ err: error }, 'the agent has halted; unprotected VMs keep running');
    if (managedProcess !== null) process.exit(1);
  };
  const halted = new Promise<DwcpError>((resolve) => {
    void agent.ended.then((error) => {
      managedProcess?.releaseSignals();
      if (error === null) return;
      reportHalt(error);
      resolve(error);
    });
  });
  const stop = (): Promise<void> => agent.stop();
  return {
    get node() {
      return agent.nodeForEmbedder();
    },
    halted,
    stop,
    [Symbol.asyncDispose]: stop,
  };
}
