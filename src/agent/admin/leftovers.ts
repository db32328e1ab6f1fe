/** The handler of `dwcp vm leftovers`. */

import { runOnNode } from '../../actors/assembly/migration-session.ts';
import { actorsOf } from '../../actors/assembly/node-actors.ts';
import type { LeftoverRequest } from '../../actors/volumes/requests.ts';
import type { DwcpNode } from '../../api/node.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';

export async function answerLeftovers(
  node: DwcpNode,
  request: LeftoverRequest,
): Promise<{ readonly json: string }> {
  if (request.type === 'deleteLeftovers' && request.vm === '')
    throw new DwcpError('ERR_DWCP_USAGE', 'name the VM whose leftovers are to be deleted');
  const actors = actorsOf(node);
  assert(actors.volumes !== undefined, 'an agent has real volumes');
  const hosts = new Set([node.id, ...node.groupMembers().map(({ host }) => host)]);
  // In a large cluster, asking for the migrations opens the links that are closed when idle.
  if (node.peers().length + 1 < hosts.size) await node.placement.moves();
  const report = await runOnNode(
    actors,
    actors.volumes.askForLeftovers([...hosts].sort(), request),
  );
  return { json: JSON.stringify(report) };
}
