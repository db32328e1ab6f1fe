/**
 * Loopback ports for processes that may be killed and restarted. The ports lie below the ephemeral range, so an
 * outgoing connection cannot take the port of a restarting agent.
 */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type ListenOptions, type Server } from 'node:net';

const FIRST_PORT = 10_240;
/** The default start of `net.ipv4.ip_local_port_range`. */
const EPHEMERAL_RANGE_START = 32_768;
const TRIES_PER_PORT = 100;
const PORT_RESERVATIONS_MAX = 512;

/**
 * Each port is reserved by binding an abstract Unix socket named after it, so that no other caller
 * picks the port while nothing listens on it. The kernel releases the reservation when this process
 * exits.
 */
const portReservations: Server[] = [];

/** Returns `count` distinct ports; see `freePort`. */
export function freePorts(count: number): Promise<readonly number[]> {
  return Promise.all(Array.from({ length: count }, () => freePort()));
}

/** Returns a free port that this function will not give to any other caller, in any process. */
export function freePort(): Promise<number> {
  return reserveFreePortRange(1);
}

/** Returns the first of `count` consecutive ports; see `freePort`. */
export async function reserveFreePortRange(
  count: number,
  triesLeft: number = TRIES_PER_PORT,
): Promise<number> {
  const first = randomInt(FIRST_PORT, EPHEMERAL_RANGE_START - count + 1);
  try {
    for (let port = first; port < first + count; port += 1) {
      portReservations.push((await listen({ path: `\0dwcp-port-${port}` })).unref());
      if (portReservations.length > PORT_RESERVATIONS_MAX) portReservations.shift()?.close();
      const probe = await listen({ port, host: '127.0.0.1' });
      await once(probe.close(), 'close');
    }
    return first;
  } catch (error) {
    if (triesLeft <= 1) throw error;
    return reserveFreePortRange(count, triesLeft - 1);
  }
}

async function listen(where: ListenOptions): Promise<Server> {
  const server = createServer((socket) => socket.destroy()).listen(where);
  await once(server, 'listening');
  return server;
}
