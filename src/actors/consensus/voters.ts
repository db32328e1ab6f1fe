/**
 * Determines the initial voters for a bootstrap. A cluster in the data directory overrides them.
 */
import type { StartNodeOptions } from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';

/**
 * Returns the sorted initial voters, by default this host and all its peers. A host that is not in
 * the list joins the cluster as a non-voter. Throws `ERR_DWCP_CONFIG`.
 */
export function votersOf({
  id,
  peers,
  group,
}: Pick<StartNodeOptions, 'id' | 'peers' | 'group'>): readonly string[] {
  if (group?.join === true) {
    if (group.voters.length > 0)
      throw refused('cannot be combined with group.join: it is only for bootstrapping a cluster');
    return [];
  }
  const hosts = [id, ...peers.map((peer) => peer.id)];
  const named = group?.voters ?? [];
  const voters = named.length === 0 ? hosts : named;
  if (new Set(voters).size < voters.length) throw refused('names a host twice');
  const stranger = voters.find((voter) => !hosts.includes(voter));
  if (stranger !== undefined) throw refused(`names "${stranger}", which is not a peer of "${id}"`);
  return [...voters].sort();
}

function refused(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `group.voters ${why}`, {
    hint: 'List the initial voters once each, identically on all of them. Each must be this host or one of its peers.',
  });
}
