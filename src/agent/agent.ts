/**
 * Starts and stops the parts of a host agent: the node, the admin service and the metrics server.
 */

import { mkdirSync } from 'node:fs';
import type { Logger } from 'pino';
import { actorsByNode } from '../actors/assembly/node-actors.ts';
import type { DwcpNode } from '../api/node.ts';
import type { GuestHandle, StartNodeOptions } from '../api.ts';
import { Credentials } from '../identity/credentials.ts';
import { DwcpError } from '../util/errors.ts';
import { MigrationForwarder } from './admin/forwarding.ts';
import { type AdminService, startAdminService } from './admin/service.ts';
import { delayAdoptedUnitStops } from './adopted-units.ts';
import type { AgentConfig } from './config.ts';
import { logEvents } from './log/events.ts';
import { logQuorumChanges } from './log/quorum.ts';
import { type MetricsServer, startMetricsServer } from './metrics-server.ts';
import { nodeOptions } from './node-options.ts';
import { watchFlagsFile } from './rollout/flags-file.ts';
import { WebUiAccess } from './web-ui/access.ts';

export interface AgentDependencies {
  readonly startNode: (options: StartNodeOptions) => Promise<DwcpNode>;
  readonly makeGuest: (kind: string, name: string, optionsJson: string) => GuestHandle;
  readonly logger: Logger;
  readonly rejoin?: () => void;
  /** Where this host's own commands connect without TLS. */
  readonly localSocket?: string | null;
}

export interface RunningAgent {
  readonly node: DwcpNode;
  readonly adminPort: number;
  readonly metricsPort: number;
  /** Stops the agent and leaves its VMs running. Idempotent. */
  stop(): Promise<void>;
}

export async function runAgent(
  config: AgentConfig,
  dependencies: AgentDependencies,
): Promise<RunningAgent> {
  const credentials = Credentials.load(config.identity);
  makeDataDirectory(config.dataDir);
  const node = await dependencies.startNode(nodeOptions(config, dependencies.logger));
  logEvents(node, dependencies.logger);
  const actors = actorsByNode.get(node);
  if (actors !== undefined) actors.events.causes.fallback = { via: 'agent' };
  let admin: AdminService | null = null;
  let metrics: MetricsServer | null = null;
  let stopWatchingFlagsFile = () => {};
  const stopLoggingQuorum = logQuorumChanges(node, dependencies.logger, config.group.electionMs);
  let stopping: Promise<void> | null = null;
  const stop = () => {
    stopping ??= (async () => {
      stopWatchingFlagsFile();
      stopLoggingQuorum();
      admin?.close();
      await metrics?.close();
      await node.stop();
    })();
    return stopping;
  };
  try {
    const { flagsFile } = config;
    if (flagsFile)
      stopWatchingFlagsFile = watchFlagsFile(flagsFile, node.flags, dependencies.logger);
    const { listen, operators } = config.admin;
    const { makeGuest } = dependencies;
    const access = new WebUiAccess();
    const openPage = (operator: string, isRevoked: () => boolean): string => {
      const { host } = config.metrics.listen;
      const urlHost = host === '0.0.0.0' ? 'localhost' : host;
      return `http://${urlHost}:${metrics?.port}/#t=${access.createLoginSecret(operator, isRevoked)}`;
    };
    const migrations = new MigrationForwarder(node);
    const adminOptions = {
      operators,
      migrations,
      makeGuest,
      openPage,
      rejoin: dependencies.rejoin,
      localSocket: dependencies.localSocket,
    };
    admin = await startAdminService({
      node,
      listen,
      credentials,
      logger: dependencies.logger,
      ...adminOptions,
    });
    followCertificateReloads(node, credentials, dependencies.logger);
    delayAdoptedUnitStops(node, dependencies.logger);
    metrics = await startMetricsServer(node, config.metrics.listen, {
      hosts: config.metrics.hosts,
      logger: dependencies.logger,
      access,
      migrations,
      actions: config.page.actions,
      tracesEndpoint: config.traces.endpoint,
      // Without its agent, a host looks dead and loses its VMs.
      waitsForAddress: node.guests().length > 0,
    });
  } catch (error) {
    await stop();
    throw error;
  }
  return { node, adminPort: admin.port, metricsPort: metrics.port, stop };
}

/**
 * Reloads the admin service's certificates whenever the node reloads its own, so that operators and
 * peers are checked against the same CRL.
 */
function followCertificateReloads(node: DwcpNode, credentials: Credentials, logger: Logger): void {
  node.events$.subscribe((event) => {
    if (event.type !== 'identity') return;
    try {
      if (event.read === 'all') credentials.reload();
      else credentials.reloadRevoked();
    } catch (error) {
      logger.error(
        { err: error },
        'the admin service cannot reload its certificates; the previous ones stay in use',
      );
    }
  });
}

function makeDataDirectory(path: string): void {
  try {
    mkdirSync(path, { recursive: true, mode: 0o700 });
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_STORAGE', `cannot create the data directory ${path}: ${errno}`, {
      hint: 'Choose a dataDir that this user may write.',
      errno,
      cause,
    });
  }
}
