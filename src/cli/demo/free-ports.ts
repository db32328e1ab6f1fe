/**
 * Loopback ports for processes that may be killed and restarted. The ports lie below the ephemeral range, so an
 * outgoing connection cannot take the port of a restarting agent.
 */
import { randomInt } from 'node:crypto';
import { createServer, type Server } from 'node:net';

const FIRST_PORT = 10_240;
/** The default start of `net.ipv4.ip_local_port_range`. */
const END_PORT = 32_768;
const TRIES_PER_PORT = 100;

/** Distinct ports that were free a moment ago. The ports are not reserved. */
export async function freePorts(count: number): Promise<readonly number[]> {
  // All held at once, so that no two are the same.
  const servers = await Promise.all(Array.from({ length: count }, () => holdOne(TRIES_PER_PORT)));
  await Promise.all(servers.map(({ server }) => new Promise((resolve) => server.close(resolve))));
  return servers.map(({ port }) => port);
}

async function holdOne(tries: number): Promise<{ readonly server: Server; readonly port: number }> {
  const port = randomInt(FIRST_PORT, END_PORT);
  const server = createServer();
  try {
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject);
      server.listen(port, '127.0.0.1', resolve);
    });
    return { server, port };
  } catch (error) {
    if (tries <= 1) throw error;
    return holdOne(tries - 1);
  }
}
