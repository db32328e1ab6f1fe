/** The errors that an operator gets when a cluster change is rejected. */
import type { GroupMember } from '../../ports/group/group.ts';
import type { OwnershipRefusal } from '../../protocols/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';

const REFUSALS: Partial<Record<OwnershipRefusal, string>> = {
  unknownVm: 'its log knows no such VM',
  unknownHost: 'it has no such host',
  otherSeat: 'a host has no vote, or is about to get one',
  otherEpoch: 'the owner of the VM changed meanwhile',
  unfitMotion: 'its hosts changed meanwhile',
  eraOver: 'another change came first',
};

export function notTaken(code: OwnershipRefusal): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `the group did not take it: ${REFUSALS[code] ?? code}`, {
    hint: 'See who is in it with: dwcp group list',
  });
}

export function busy(change: string): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', `another change is under way: ${change}`, {
    hint: 'Wait for it to end.',
  });
}

export function leaderless(problem: string | null): DwcpError {
  const what = `the group cannot be changed: ${problem ?? 'it has no leader'}`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, {
    hint: 'Bring back enough of its hosts for a majority first.',
  });
}

export function unknownHost(host: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `"${host}" ${why}`, {
    hint: 'See who is in it with: dwcp group list. A host joins when its agent starts with the voters as its peers.',
  });
}

export function notConnected(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `"${host}" is not connected to this host`, {
    hint: `Check that the agent on ${host} runs and is a peer of the hosts that vote.`,
  });
}

export function stillNeeded({ host, vms }: Pick<GroupMember, 'host' | 'vms'>): DwcpError {
  const what = `"${host}" still owns or awaits ${vms.map((vm) => `"${vm}"`).join(', ')}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Move them to other hosts first. If the host is dead and cannot run them any more, add --host-is-fenced.',
  });
}

export function hasLastCopies(host: string, vms: readonly string[]): DwcpError {
  const names = vms.map((vm) => `"${vm}"`).join(', ');
  const what = `"${host}" has the only current disks, or the last frozen copy, of ${names}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Start each VM and migrate it with --disks copy, or give it up with "dwcp vm undefine". If the host is dead, add --host-is-fenced.',
  });
}

export function stillAlive(member: Pick<GroupMember, 'host' | 'vms'>): DwcpError {
  const what = `${stillNeeded(member).message}, and is not dead: its agent answers`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Move the VMs with: dwcp evacuate ${member.host}. A host that has just died is known as dead within a minute.`,
  });
}

export function needless(verb: string): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `under consensus "raft" no host has to ${verb}`, {
    hint: 'The word of one host is enough there, for "dwcp vm claim" and for every change of the group.',
  });
}

export function distrusting(reason: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `consensus "raft" believes every host, and ${reason}`, {
    hint: 'Remove a convicted host first, and set group.trust to all on every host.',
  });
}

export function pbftIsOff(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_CONFIG', `the flag "pbft" is off on ${host}`, {
    hint: 'See what decides the flag with: dwcp rollout status pbft',
  });
}

export function unfinished(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_TIMEOUT',
    'the change is decided, but the group does not work by it yet',
    {
      hint: 'It goes on by itself once more than two thirds of the voters run and are connected: see "dwcp group list".',
    },
  );
}

export function outdated(hosts: readonly string[]): DwcpError {
  const what = `the hosts of the group cannot change until this release has run on ${hosts.join(', ')}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade those agents. The last of them may be removed instead.',
  });
}
