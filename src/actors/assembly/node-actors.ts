/** Lets an agent reach the actors behind its node, for the commands that the public API lacks. */
import type { DwcpNode } from '../../api/node.ts';
import { assert } from '../../util/assert.ts';
import type { ActorCalls } from '../ask.ts';
import type { SpawnedNode } from './spawn.ts';

export interface NodeActors extends SpawnedNode {
  readonly calls: ActorCalls;
}

export const actorsByNode = new WeakMap<DwcpNode, NodeActors>();

export function actorsOf(node: DwcpNode): NodeActors {
  const actors = actorsByNode.get(node);
  assert(actors !== undefined, 'the node was started by startNode');
  return actors;
}
