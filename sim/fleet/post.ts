import { deepFreeze } from '../world/freeze.ts';
import type { SimHost } from '../world/world.ts';

/** As `SimHost.send`, without an address to join and split for each of a fleet's millions of messages. */
export function post(from: SimHost, to: string, handler: string, message: unknown): void {
  const { world } = from;
  if (world.freezesMessages) deepFreeze(message);
  world.network.transmit(from, world.hostNamed(to), handler, message, null);
}
