/**
 * Converts cluster members, membership changes and consensus state to and from admin service
 * messages.
 */
import { type admin, dwcp } from '#wire';
import {
  defaultMessage,
  type Encodable,
  emptyAsNull,
  narrowToUnions,
  omitEmpty,
} from '../../actors/admin-wire/messages.ts';
import { recordFromWire, recordToWire } from '../../actors/sync/record-wire.ts';
import type { GroupChange, GroupMember, GroupView } from '../../api.ts';
import type { GroupConsensus } from '../../ports/group/group.ts';
import { DwcpError } from '../../util/errors.ts';

export function membersToWire(members: readonly GroupMember[]): Encodable<admin.GroupMembers> {
  return {
    members: members.map((each) => ({ ...each, record: each.record && recordToWire(each.record) })),
  };
}

export function membersFromWire({ members }: admin.GroupMembers): readonly GroupMember[] {
  return members.map(memberFromWire);
}

function memberFromWire({ record, ...wire }: admin.GroupMember): GroupMember {
  const { vote, health } = wire;
  const member = omitEmpty(wire, 'isDrained', 'isWitness', 'shutdownWaitMs', 'isOlder');
  return narrowToUnions({
    ...emptyAsNull(member, 'address'),
    vote: vote === 'yes' || vote === 'joining' ? vote : 'no',
    health: health === 'dead' || health === 'suspect' ? health : 'alive',
    ...(record && { record: recordFromWire(record) }),
  });
}

export function changeFromWire(request: admin.ChangeGroupRequest): GroupChange {
  const { type, host, by, hostIsFenced, engine, why, vm } = request;
  if (type === 'add') return { type, host };
  if (type === 'remove') return { type, host, hostIsFenced };
  if (type === 'replace') return { type, host, by, hostIsFenced };
  // The cast is safe, because the node rejects an unknown engine.
  if (type === 'consensus') return { type, engine: engine as GroupConsensus['engine'], why };
  if (type === 'withdraw') return { type };
  if (type === 'vouch') return { type, vm, host };
  throw new DwcpError('ERR_DWCP_USAGE', `unknown cluster change "${type}"`, {
    hint: 'Use add, remove, replace, consensus, withdraw or vouch.',
  });
}

export function groupFromWire({ consensus, cluster, ...wire }: admin.Group): GroupView {
  return {
    ...emptyAsNull(wire, 'leader', 'problem'),
    consensus: consensusFromWire(consensus ?? defaultMessage(dwcp.AdminConsensus)),
    cluster: emptyAsNull(cluster ?? defaultMessage(dwcp.AdminCluster), 'identity', 'problem'),
  };
}

function consensusFromWire(wire: admin.Consensus): GroupConsensus {
  return {
    ...emptyAsNull(wire, 'sinceMs'),
    engine: wire.engine === 'pbft' ? 'pbft' : 'raft',
    reputes: wire.reputes.map((repute) => emptyAsNull(repute, 'suspectedOf', 'convictedOf')),
  };
}
