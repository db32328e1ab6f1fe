/**
 * A proposal changes the cluster's consensus engine or voters. This file builds one
 * from an operator's request, checks it, and formats it as a `dwcp group` command.
 */
import type { GroupChange } from '../../ports/group/group.ts';
import type { EraProposal } from '../../ports/ownership/types.ts';
import { PBFT_HOSTS_MAX } from '../../protocols/consensus/hand-over.ts';
import { pbftQuorumOf } from '../../protocols/consensus/quorum.ts';
import { applyMembershipChange } from '../../protocols/ownership/era-voting.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { PBFT_SWITCH_DOCUMENT_BYTES_MAX } from '../../protocols/ownership/quota.ts';
import { DwcpError } from '../../util/errors.ts';
import { guestName, keyword, nodeId } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import { formatBytes } from '../../util/units.ts';
import {
  hostHoldsLastCopiesError,
  hostOwnsVmsError,
  hostStillAliveError,
  unknownHostError,
} from '../consensus/change-errors.ts';
import { tooFewVotersError } from '../pbft/status.ts';

/** A proposed change of consensus engine or voters (a `EraProposal`), still without the voting keys. */
export type ProposalDraft = Omit<EraProposal, 'voterKeys'>;

export type EraChange = Exclude<GroupChange, { readonly type: 'vouch' | 'withdraw' }>;

/** Validates a change. Throws `ERR_DWCP_USAGE` for an invalid host, VM or engine name. */
export function validateGroupChange(change: GroupChange): GroupChange {
  if ('host' in change) validateInput(nodeId, 'the host', change.host);
  if ('by' in change) validateInput(nodeId, 'the new host', change.by);
  if ('vm' in change) validateInput(guestName, 'the name of a VM', change.vm);
  if (change.type !== 'consensus') return change;
  return {
    ...change,
    engine: validateInput(keyword(['raft', 'pbft']), 'the consensus', change.engine),
  };
}

export function proposalDraftOf(change: EraChange): ProposalDraft {
  if (change.type === 'consensus') return { engine: change.engine, adds: null, removes: null };
  if (change.type === 'add') return { engine: 'pbft', adds: change.host, removes: null };
  const hostRemoval = { host: change.host, isFenced: change.hostIsFenced === true };
  return {
    engine: 'pbft',
    adds: change.type === 'replace' ? change.by : null,
    removes: hostRemoval,
  };
}

/** Formats a proposed change as the `dwcp group` arguments that an operator runs to agree to it. */
export function describeProposal({ engine, adds, removes }: ProposalDraft): string {
  if (removes === null) return adds === null ? `consensus ${engine}` : `add ${adds}`;
  const text = adds === null ? `remove ${removes.host}` : `replace ${removes.host} ${adds}`;
  return removes.isFenced ? `${text} --host-is-fenced` : text;
}

/**
 * The hosts whose voting keys a proposed change must include: none for a switch to Raft, otherwise
 * every host that will be in the cluster afterwards.
 */
export function hostsNeedingKeys(
  draft: ProposalDraft,
  { hosts }: OwnershipMachine,
): readonly string[] {
  return draft.engine === 'raft'
    ? []
    : applyMembershipChange(
        hosts.list().map(({ host }) => host),
        draft,
      );
}

export function hasProposalTakenEffect(
  { engine, adds, removes }: ProposalDraft,
  { eraVoting, hosts }: OwnershipMachine,
): boolean {
  const isAdded = adds === null || hosts.voters().includes(adds);
  return (
    eraVoting.era.engine === engine && isAdded && (removes === null || !hosts.has(removes.host))
  );
}

/**
 * Returns why a proposed change of engine or voters must be rejected, or null. It uses this host's
 * view, and the log checks again. The checks are strict because the change ends the current log for
 * good, so the cluster is stuck if the new voters cannot form a quorum.
 */
export function refusalOfProposal(
  draft: ProposalDraft,
  machine: OwnershipMachine,
  isReachable: (host: string) => boolean,
): DwcpError | null {
  const { hosts } = machine;
  const { removes } = draft;
  if (removes !== null) {
    if (!hosts.has(removes.host)) return unknownHostError(removes.host, 'is not in the cluster');
    const vms = machine.vmsOwnedOrArrivingOn(removes.host).map(({ vm }) => vm);
    if (vms.length > 0 && !removes.isFenced) return hostOwnsVmsError({ host: removes.host, vms });
    if (vms.length > 0 && isReachable(removes.host))
      return hostStillAliveError({ host: removes.host, vms });
    const vmsWithLastCopy = removes.isFenced ? [] : machine.vmsWithLastCopyOn(removes.host);
    if (vmsWithLastCopy.length > 0) return hostHoldsLastCopiesError(removes.host, vmsWithLastCopy);
  }
  const learner = hosts.list().find(({ role }) => role === 'learner');
  if (learner !== undefined) {
    return new DwcpError(
      'ERR_DWCP_LIMIT',
      `the cluster cannot be changed now: host "${learner.host}" is still being promoted to voter (a host that counts toward the quorum)`,
      {
        hint: 'Wait for that change to finish, then try again.',
      },
    );
  }
  if (hostsNeedingKeys(draft, machine).length > PBFT_HOSTS_MAX) {
    return new DwcpError(
      'ERR_DWCP_LIMIT',
      `consensus "pbft" supports at most ${PBFT_HOSTS_MAX} hosts`,
      { hint: 'Remove hosts first, with: dwcp group remove HOST', isRetryable: false },
    );
  }
  const { sizeBytes } = machine.documents;
  const isSwitchToPbft = draft.engine === 'pbft' && machine.eraVoting.era.engine === 'raft';
  if (isSwitchToPbft && sizeBytes > PBFT_SWITCH_DOCUMENT_BYTES_MAX) {
    return new DwcpError(
      'ERR_DWCP_LIMIT',
      `this cluster's definitions and rules take ${formatBytes(sizeBytes)}, and a switch to consensus "pbft" allows at most ${formatBytes(PBFT_SWITCH_DOCUMENT_BYTES_MAX)}`,
      {
        hint: 'Keep Raft, or remove definitions first, with: dwcp vm undefine VM',
        isRetryable: false,
      },
    );
  }
  const voters = applyMembershipChange(hosts.voters(), draft);
  const unreachableVoters = voters.filter((host) => !isReachable(host));
  if (voters.length - unreachableVoters.length >= pbftQuorumOf(voters.length))
    return tooFewVotersError(voters);
  const what = `the change is refused because the cluster would have no quorum: it would have ${voters.length} voters, and ${unreachableVoters.join(', ')} cannot be reached`;
  const missingVoterCount =
    pbftQuorumOf(voters.length) - (voters.length - unreachableVoters.length);
  const hint = `Bring back at least ${missingVoterCount} of these hosts, then try again: ${unreachableVoters.join(', ')}.`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, { hint });
}

/**
 * Returns an error if the cluster change that `self` agreed to still needs more voters to agree.
 * Otherwise returns null.
 */
export function moreConsentNeededError(
  self: string,
  { eraVoting, hosts }: OwnershipMachine,
): DwcpError | null {
  const supportingVotes = eraVoting.votesByProposal.find((consents) =>
    consents.some(({ host }) => host === self),
  );
  if (supportingVotes === undefined || eraVoting.passedProposal !== null) return null;
  const undecidedVoters = hosts
    .voters()
    .filter((voter) => !supportingVotes.some(({ host }) => host === voter));
  const what = `more voters must approve this cluster change: the consent of ${self} is recorded, but the change has only ${supportingVotes.length} of the ${eraVoting.votesNeeded} that it needs`;
  return new DwcpError('ERR_DWCP_CONSENT', what, {
    hint: `On ${eraVoting.votesNeeded - supportingVotes.length} of ${undecidedVoters.join(', ')} run: dwcp group ${describeProposal(supportingVotes[0].proposal)}`,
  });
}
