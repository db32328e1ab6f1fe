/**
 * Connects a command to an agent, using either the agent's configuration file or an explicit
 * address and certificate.
 */
import type { Command } from 'commander';
import { type AdminChannel, lazyChannel } from '../agent/admin/channel.ts';
import type { AdminClient } from '../agent/admin-client.ts';
import type { AgentConfig } from '../agent/config.ts';
import {
  CONFIG_DEFAULT_HELP,
  DEFAULT_CONFIG_FILE,
  findConfigFile,
  localSocketOf,
} from '../agent/config-file.ts';
import { NoAgentError } from '../agent/no-agent-error.ts';
import { DwcpError } from '../util/errors.ts';
import type { Address } from '../util/input/address.ts';
import type { JsonOption } from './output.ts';

export interface ConnectionOptions extends JsonOption {
  readonly config?: string;
  readonly agent?: string;
  readonly cert?: string;
  readonly key?: string;
  readonly ca?: string;
}

export function addConnectionOptions(command: Command): Command {
  return command
    .option(
      '--config <file>',
      `the agent's configuration, which has its address and certificate (${CONFIG_DEFAULT_HELP})`,
    )
    .option('--agent <host:port>', "the agent's admin address (default 127.0.0.1:7002)")
    .option('--cert <file>', "the operator's certificate")
    .option('--key <file>', "the operator's private key")
    .option('--ca <file>', 'the CA certificate');
}

/**
 * Runs `use` with a connected client. The client is always closed, because an open connection keeps
 * the process alive.
 */
export async function withAgent<T>(
  options: ConnectionOptions,
  use: (client: AdminClient) => Promise<T>,
): Promise<T> {
  const configFile = configFileOf(options);
  const client = await connect(options, configFile);
  try {
    return await use(client);
  } catch (error) {
    // A mistake elsewhere in the file may be why the agent does not run.
    const isLocalAgent = options.agent === undefined && configFile !== null;
    if (isLocalAgent && error instanceof NoAgentError) await loadConfig(configFile);
    throw error;
  } finally {
    client.close();
  }
}

/** An operator's own certificate may be for any agent, so the local one's name is not expected. */
function configFileOf({ config, cert, key, ca }: ConnectionOptions): string | null {
  return (cert ?? key ?? ca) === undefined ? findConfigFile(config) : (config ?? null);
}

async function connect(
  options: ConnectionOptions,
  configFile: string | null,
): Promise<AdminClient> {
  const { AdminClient } = await import('../agent/admin-client.ts');
  const socket = asksOwnAgent(options) ? findLocalSocket(configFile) : null;
  if (socket === null) return new AdminClient(await openAdminPort(options, configFile));
  const { LocalChannel } = await import('../agent/admin/local-channel.ts');
  const adminPort = lazyChannel(() => openAdminPort(options, configFile));
  return new AdminClient(new LocalChannel(socket, adminPort));
}

/** The build and the tests set the variable, to reach a stand-in for an agent. */
function findLocalSocket(configFile: string | null): string | null {
  return process.env['DWCP_LOCAL_SOCKET'] ?? (configFile && localSocketOf(configFile));
}

/** False if an option or a variable names another agent or certificate than the configuration does. */
function asksOwnAgent({ agent, cert, key, ca }: ConnectionOptions): boolean {
  const isOverride = (name: string): boolean => /^DWCP_(?:ID$|IDENTITY_|ADMIN_)/.test(name);
  return (agent ?? cert ?? key ?? ca) === undefined && !Object.keys(process.env).some(isOverride);
}

async function openAdminPort(
  options: ConnectionOptions,
  configFile: string | null,
): Promise<AdminChannel> {
  const { cert, key, ca } = options;
  const { loadConnectionConfig } = await import('../agent/config-connection.ts');
  const config =
    configFile === null
      ? null
      : (loadConnectionConfig(configFile) ?? (await loadConfig(configFile)));
  const identityFiles =
    cert !== undefined && key !== undefined && ca !== undefined
      ? { certFile: cert, keyFile: key, caFile: ca }
      : config?.identity;
  if (identityFiles === undefined) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      (cert ?? key ?? ca) === undefined
        ? `this host is not set up: cannot find ${DEFAULT_CONFIG_FILE}`
        : '--cert, --key and --ca must be given together',
      {
        hint: 'Create a cluster with "dwcp init", or enter one with "dwcp join". If the configuration is elsewhere, pass --config FILE or set DWCP_CONFIG. For a remote agent, pass --agent, --cert, --key and --ca.',
      },
    );
  }
  const adminAddress =
    options.agent === undefined
      ? (config?.admin.listen ?? { host: '127.0.0.1', port: 7002 })
      : await parseAddress('--agent', options.agent);
  const { GrpcChannel } = await import('../agent/admin/grpc-channel.ts');
  const { loadNode } = await import('../identity/files.ts');
  return new GrpcChannel({
    address: adminAddress,
    identity: loadNode(identityFiles),
    expectedNode: config?.id ?? null,
  });
}

export async function parseAddress(what: string, text: string): Promise<Address> {
  const { address } = await import('../util/input/schemas.ts');
  const { validateInput } = await import('../util/input/validate.ts');
  return validateInput(address, what, text);
}

export async function loadConfig(configFile: string): Promise<AgentConfig> {
  const { loadAgentConfig } = await import('../agent/config.ts');
  return loadAgentConfig(configFile);
}
