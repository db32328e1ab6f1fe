/** The errors that an operator gets when a cluster change is rejected. */
import type { GroupMember } from '../../ports/group/group.ts';
import type { OwnershipRefusal } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';

const REFUSAL_MESSAGES: Partial<Record<OwnershipRefusal, string>> = {
  unknownVm: 'no such VM is registered',
  unknownHost: 'no such host is in the cluster',
  otherSeat: 'a host is not a voter, or is still being promoted to one',
  otherEpoch: "the VM's owner changed in the meantime",
  unfitMotion: "the cluster's hosts changed in the meantime",
  eraOver: 'another change to the cluster was accepted first',
};

export function changeRejectedError(code: OwnershipRefusal): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `the cluster rejected the change: ${REFUSAL_MESSAGES[code] ?? code}`,
    {
      hint: 'Check the current hosts and try again: dwcp group list',
    },
  );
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

export function notConnectedError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `"${host}" is not connected to this host`, {
    hint: `Check that the agent on ${host} is running and is a peer of the voters.`,
  });
}

export function hostOwnsVmsError({ host, vms }: Pick<GroupMember, 'host' | 'vms'>): DwcpError {
  const what = `"${host}" still owns or is receiving ${vms.map((vm) => `"${vm}"`).join(', ')}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Migrate these VMs to other hosts first. If the host being removed is powered off and cannot run them any more, add --host-is-fenced.',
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

export function upgradeRequiredError(hosts: readonly string[]): DwcpError {
  const what = `hosts cannot be added or removed until dwcp is upgraded to this release on ${hosts.join(', ')}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade the agents on those hosts. If only one is left, you can remove it instead.',
  });
}
