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
    if (group.voters.length > 0) throw refused('is for founders, and group.join for the others');
    return [];
  }
  const hosts = [id, ...peers.map((peer) => peer.id)];
  const named = group?.voters ?? [];
  const voters = named.length === 0 ? hosts : named;
  if (new Set(voters).size < voters.length) throw refused('names a host twice');
  const stranger = voters.find((voter) => !hosts.includes(voter));
  if (stranger !== undefined) throw refused(`names "${stranger}", which is no peer of "${id}"`);
  return [...voters].sort();
}

function refused(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `group.voters ${why}`, {
    hint: 'List this host and those of its peers that run VMs with it, the same on every one of them.',
  });
}
