/**
 * Converts cluster members, membership changes and consensus state to and from admin service
 * messages.
 */
import type { dwcp } from '#wire';
import { recordFromWire, recordToWire } from '../../actors/sync/record-wire.ts';
import type { GroupChange, GroupMember } from '../../api.ts';
import type { GroupConsensus } from '../../ports/group/group.ts';
import type { ClusterView } from '../../ports/group/ownership.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Health } from '../health.ts';

export function membersToWire(members: readonly GroupMember[]): {
  members: dwcp.IAdminGroupMember[];
} {
  return {
    members: members.map((member) => ({
      ...member,
      vms: [...member.vms],
      address: member.address ?? '',
      record: member.record ? recordToWire(member.record) : null,
    })),
  };
}

export function membersFromWire({ members }: dwcp.AdminGroupMembers): readonly GroupMember[] {
  return members.map(
    ({
      host,
      vote,
      connected,
      health,
      vms,
      address,
      record,
      isOlder,
      isDrained,
      isWitness,
      shutdownWaitMs,
    }) => ({
      host: host ?? '',
      vote: vote === 'yes' || vote === 'joining' ? vote : 'no',
      address: address || null,
      connected: connected ?? null,
      health: health === 'dead' || health === 'suspect' ? health : 'alive',
      vms: vms ?? [],
      ...(isDrained ? { isDrained } : {}),
      ...(isWitness ? { isWitness } : {}),
      ...(shutdownWaitMs ? { shutdownWaitMs } : {}),
      ...(isOlder ? { isOlder } : {}),
      ...(record ? { record: recordFromWire(record) } : {}),
    }),
  );
}

export function changeFromWire(request: dwcp.AdminChangeGroupRequest): GroupChange {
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

export function clusterToWire(cluster: ClusterView): dwcp.IAdminCluster {
  return {
    identity: cluster.identity ?? '',
    upgradeWaitsFor: [...cluster.upgradeWaitsFor],
    disagreeing: [...cluster.disagreeing],
    isOutvoted: cluster.isOutvoted,
    problem: cluster.problem ?? '',
  };
}

export function clusterFromWire(wire: dwcp.IAdminCluster): ClusterView {
  return {
    identity: wire.identity || null,
    upgradeWaitsFor: wire.upgradeWaitsFor ?? [],
    disagreeing: wire.disagreeing ?? [],
    isOutvoted: wire.isOutvoted === true,
    problem: wire.problem || null,
  };
}

export function healthToWire(health: Health): dwcp.IAdminHealth {
  return { ...health, problems: [...health.problems], warnings: [...health.warnings] };
}

export function healthFromWire(wire: dwcp.IAdminHealth): Health {
  return {
    hasQuorum: wire.hasQuorum === true,
    isReady: wire.isReady === true,
    problems: wire.problems ?? [],
    warnings: wire.warnings ?? [],
  };
}

export function consensusToWire(consensus: GroupConsensus): dwcp.IAdminConsensus {
  const motions = consensus.motions.map((motion) => ({ ...motion, by: [...motion.by] }));
  return { ...consensus, motions, reputes: [...consensus.reputes] };
}

export function consensusFromWire(wire: dwcp.IAdminConsensus): GroupConsensus {
  return {
    engine: wire.engine === 'pbft' ? 'pbft' : 'raft',
    era: wire.era ?? 1,
    sinceMs: wire.sinceMs || null,
    why: wire.why ?? '',
    motions: (wire.motions ?? []).map(({ what, by, needed }) => ({
      what: what ?? '',
      by: by ?? [],
      needed: needed ?? 0,
    })),
    reputes: (wire.reputes ?? []).map((repute) => ({
      host: repute.host ?? '',
      suspicion: repute.suspicion ?? 0,
      suspectedOf: repute.suspectedOf || null,
      convictedOf: repute.convictedOf || null,
      isQuarantined: repute.isQuarantined === true,
    })),
  };
}
