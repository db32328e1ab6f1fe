/** Why a cluster change is rejected, and the errors that the operator then gets. */
import type { GroupMember, MembershipChange } from '../../ports/group/group.ts';
import type { OwnershipRefusal } from '../../ports/ownership/types.ts';
import { hasMajority } from '../../protocols/consensus/quorum.ts';
import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';

const REFUSAL_MESSAGES: Partial<Record<OwnershipRefusal, string>> = {
  unknownVm: 'no such VM is registered',
  unknownHost: 'no such host is in the cluster',
  otherSeat: 'a host is not a voter, or is still being promoted to one',
  otherEpoch: "the VM's owner changed in the meantime",
  unfitMotion: "the cluster's hosts changed in the meantime",
  eraOver: 'another change to the cluster was accepted first',
  suspended: 'failover is suspended',
};

/** Refuses a change that names an unsuitable host, or would lose a VM or the quorum. */
export function membershipRefusal(
  change: MembershipChange,
  members: readonly GroupMember[],
  vmsWithLastCopy: readonly string[],
): DwcpError | null {
  if (change.type !== 'add') {
    const departingMember = members.find(({ host }) => host === change.host);
    if (
      departingMember === undefined ||
      (change.type === 'replace' && departingMember.vote !== 'yes')
    ) {
      return unknownHostError(
        change.host,
        change.type === 'replace' ? 'is not a voter' : 'is not in the cluster',
      );
    }
    if (departingMember.vms.length > 0 && change.hostIsFenced !== true)
      return hostOwnsVmsError(departingMember);
    if (departingMember.vms.length > 0 && departingMember.connected !== false)
      return hostStillAliveError(departingMember);
    if (vmsWithLastCopy.length > 0) return hostHoldsLastCopiesError(change.host, vmsWithLastCopy);
  }
  if (change.type !== 'remove') {
    const host = newcomerOf(change);
    const newcomer = members.find((member) => member.host === host);
    if (newcomer === undefined) return unknownHostError(host, 'has not joined the cluster');
    if (newcomer.connected === false) return notConnectedError(host);
  }
  return quorumRefusal(change, members);
}

function quorumRefusal(
  change: MembershipChange,
  members: readonly GroupMember[],
): DwcpError | null {
  const newcomer = newcomerOf(change);
  const voters = members.filter(({ host, vote }) => {
    if (host === newcomer) return change.type !== 'remove';
    return vote === 'yes' && (change.type === 'add' || host !== change.host);
  });
  if (voters.length === 0) {
    const what = `cannot remove "${change.host}": it is the last voter`;
    return new DwcpError('ERR_DWCP_CONFIG', what, {
      hint: 'Make another host a voter first, with: dwcp group add HOST',
    });
  }
  if (hasMajority(voters, ({ connected }) => connected !== false)) return null;
  const unreachableVoters = voters
    .filter(({ connected }) => connected === false)
    .map(({ host }) => host);
  const what = `the cluster would lose its quorum: it would have ${voters.length} voters, and ${unreachableVoters.join(', ')} cannot be reached`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, {
    hint: `Bring back enough of ${unreachableVoters.join(', ')} for a quorum, or replace the dead hosts first.`,
  });
}

export function newcomerOf(change: MembershipChange): string {
  return change.type === 'replace' ? change.by : change.host;
}

export function alreadyInClusterError(self: string, voters: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `"${self}" is already in a cluster, whose voters are ${voters}`,
    {
      hint: `To join another cluster, remove this host from its current one and give it an empty data directory. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
    },
  );
}

export function changeRejectedError(code: OwnershipRefusal): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `the cluster rejected the change: ${REFUSAL_MESSAGES[code] ?? code}`,
    {
      hint: 'Check the current hosts and try again: dwcp group list',
    },
  );
}

export function onlyVotersMayChangeError(self: string, voters: readonly string[]): DwcpError {
  const what = `"${self}" is not a voter, and under pbft only voters may change the cluster`;
  return new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: `Run the command on a voter: ${voters.join(', ')}`,
  });
}

export function changeInProgressError(change: string): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', `another cluster change is in progress: ${change}`, {
    hint: 'Wait for it to finish, then try again.',
  });
}

export function noLeaderError(problem: string | null): DwcpError {
  const what = `the cluster cannot be changed: ${problem ?? 'it has no leader'}`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, {
    hint: 'Bring enough voters back online for a quorum, then try again. If they are permanently lost: dwcp group recover --dry-run',
  });
}

export function unknownHostError(host: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `"${host}" ${why}`, {
    hint: "List the cluster's hosts with: dwcp group list. A host joins when its agent starts with the voters as its peers.",
  });
}

function notConnectedError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `"${host}" is not connected to this host`, {
    hint: `Check that the agent on ${host} is running and is a peer of the voters.`,
  });
}

export function hostOwnsVmsError({ host, vms }: Pick<GroupMember, 'host' | 'vms'>): DwcpError {
  const what = `"${host}" still owns or is receiving ${vms.map((vm) => `"${vm}"`).join(', ')}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Migrate these VMs to other hosts first, or undefine one that was released. If the host being removed is powered off and cannot run them any more, add --host-is-fenced.',
  });
}

export function hostHoldsLastCopiesError(host: string, vms: readonly string[]): DwcpError {
  const names = vms.map((vm) => `"${vm}"`).join(', ');
  const what = `removing "${host}" could lose the data of ${names}: that host holds the only up-to-date disks, or a paused VM process that a migration left as the last copy`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Start each VM and migrate it with --disks copy, or discard it with "dwcp vm undefine". If the host being removed is dead, add --host-is-fenced.',
  });
}

export function hostStillAliveError(member: Pick<GroupMember, 'host' | 'vms'>): DwcpError {
  const what = `${hostOwnsVmsError(member).message}, and is not dead: its agent is still reachable`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Migrate the VMs with: dwcp evacuate ${member.host}. If the host has just failed, wait a minute for that to be detected.`,
  });
}

export function notNeededUnderRaftError(verb: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `"dwcp group ${verb}" is not needed under consensus "raft"`,
    {
      hint: 'Under Raft, running "dwcp vm claim" or a cluster change on one host is enough.',
    },
  );
}

export function untrustedHostsError(reason: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `cannot switch to consensus "raft", which trusts every host: ${reason}`,
    {
      hint: 'Remove any host that "dwcp evidence list" shows as faulty, and set group.trust to all on every host.',
    },
  );
}

export function pbftDisabledError(host: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `cannot switch the cluster to consensus "pbft": the flag "pbft" is off on ${host}`,
    {
      hint: 'This feature flag must be on before the switch. See why with: dwcp rollout status pbft',
    },
  );
}

export function changeTimeoutError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    'the cluster accepted the change, but it has not taken effect yet',
    {
      hint: 'It completes automatically once more than two thirds of the voters are up and connected: see "dwcp group list".',
    },
  );
}
