/**
 * Determines the initial voters for a bootstrap. A cluster in the data directory overrides them.
 */
import type { StartNodeOptions } from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';

/**
 * Returns the sorted initial voters, by default this host and all its peers. A host that is not in
 * the list joins the cluster as a non-voter. Throws `ERR_DWCP_CONFIG`.
 */
export function configuredInitialVoters({
  id,
  peers,
  group,
}: Pick<StartNodeOptions, 'id' | 'peers' | 'group'>): readonly string[] {
  if (group?.join === true) {
    if (group.voters.length > 0)
      throw invalidVotersError(
        'cannot be combined with group.join: it is only for bootstrapping a cluster',
      );
    return [];
  }
  const hosts = [id, ...peers.map((peer) => peer.id)];
  const groupVoters = group?.voters ?? [];
  const voters = groupVoters.length === 0 ? hosts : groupVoters;
  if (new Set(voters).size < voters.length) throw invalidVotersError('names a host twice');
  const unknownVoter = voters.find((voter) => !hosts.includes(voter));
  if (unknownVoter !== undefined)
    throw invalidVotersError(`names "${unknownVoter}", which is not a peer of "${id}"`);
  return [...voters].sort();
}

function invalidVotersError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `group.voters ${why}`, {
    hint: 'List the initial voters once each, identically on all of them. Each must be this host or one of its peers.',
  });
}
