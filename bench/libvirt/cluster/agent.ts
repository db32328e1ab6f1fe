/** Reaches the agent of a host: its configuration file, and its admin port. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { parse, stringify } from 'yaml';
import { AdminClient } from '../../../src/agent/admin-client.ts';
import { DEFAULT_CONFIG_FILE } from '../../../src/agent/config-file.ts';
import { isJsonObject } from '../../../src/util/input/json.ts';
import type { LabHost } from './host.ts';

export type Settings = Readonly<Record<string, unknown>>;

export interface AgentConnection {
  readonly client: AdminClient;
  close(): void;
}

/** The client outlasts restarts and reboots, and works whatever the state of the host's links. */
export async function connectAgent(host: LabHost): Promise<AgentConnection> {
  const { id, admin, identity: files } = parse(await host.run('cat', DEFAULT_CONFIG_FILE));
  const identity = {
    nodeId: id,
    certificatePem: await host.run('cat', files.certFile),
    privateKeyPem: await host.run('cat', files.keyFile),
    authorityPem: await host.run('cat', files.caFile),
  };
  const tunnel = await openTunnel(host, admin.listen);
  const address = { host: '127.0.0.1', port: tunnel.port };
  const client = new AdminClient({ address, identity, expectedNode: id });
  return {
    client,
    close() {
      client.close();
      tunnel.close();
    },
  };
}

/** Forwards a port of this machine's loopback to `address` on the host, as `ssh -L` does. */
export async function openTunnel(
  host: LabHost,
  address: string,
): Promise<{ readonly port: number; close(): void }> {
  const server = createServer({ noDelay: true }, (socket) => {
    if (!host.isOn) return void socket.destroy();
    const { stdin, stdout } = host.spawn('socat', '-t0', 'STDIO', `TCP:${address},nodelay`);
    pipeline(stdout, socket, stdin, () => socket.destroy());
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return { port: (server.address() as AddressInfo).port, close: () => void server.close() };
}

/** Merges the settings into the agent's configuration, and restarts it. */
export async function configureAgent(host: LabHost, settings: Settings): Promise<void> {
  const text = stringify(merged(parse(await host.run('cat', DEFAULT_CONFIG_FILE)), settings));
  await host.run('sh', '-c', `printf %s "$0" > ${DEFAULT_CONFIG_FILE}`, text);
  await host.run('systemctl', 'restart', 'dwcp');
}

function merged(old: unknown, change: unknown): unknown {
  if (!isJsonObject(old) || !isJsonObject(change)) return change;
  const entries = Object.entries(change).map(([key, value]) => [key, merged(old[key], value)]);
  return { ...old, ...Object.fromEntries(entries) };
}
