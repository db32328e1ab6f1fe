import type { ActorRef, Spawner } from '../host/system.ts';
import type { LinksOptions } from './options.ts';
import { type TransportMessage, transportActor } from './transport.ts';

/**
 * Starts the actors that connect this host to its peers: one `transport`, with one `link` child per
 * peer, each with one `stream` child per bulk stream. Events go to `options.report`.
 *
 * Takes ownership of the bulk transport: stopping the returned actor closes every channel, stream
 * and listener. If `onListening` reports a failure, the actor has already stopped.
 */
export function spawnLinks(spawner: Spawner, options: LinksOptions): ActorRef<TransportMessage> {
  return spawner.spawn(transportActor(options));
}
