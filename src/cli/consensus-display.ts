/** Formats the cluster's consensus state for `dwcp status` and `dwcp group consensus`. */
import type { GroupConsensus, HostRepute } from '../ports/group/group.ts';
import type { ClusterView } from '../ports/group/ownership.ts';

export function describeConsensus(consensus: GroupConsensus): readonly string[] {
  const { engine, era, sinceMs, why, motions: proposals, reputes } = consensus;
  const sinceSuffix = sinceMs === null ? '' : `, since ${new Date(sinceMs).toJSON()}`;
  const lines = [
    `consensus ${engine}, era ${era}${sinceSuffix}: ${why}`,
    ...proposals.map(({ what, by, needed }) => {
      const next =
        by.length < needed
          ? `${needed - by.length} more must consent`
          : 'the voters are signing the handover';
      return `  "${what}" has the consent of ${by.join(', ')}; ${next}`;
    }),
    ...reputes.map(describeReputation),
  ];
  // Some of this text comes from other hosts, so control characters are replaced to prevent
  // terminal escape injection.
  return lines.map((line) => line.replace(/\p{Cc}/gu, '?'));
}

export function describeCluster(cluster: ClusterView): readonly string[] {
  const { identity, upgradeWaitsFor, disagreeing, problem } = cluster;
  const pendingUpgradeText =
    upgradeWaitsFor.length === 0
      ? 'cluster identity not known yet'
      : `cluster ${identity ?? 'without an identity'}: the upgrade to the next data format waits for ${upgradeWaitsFor.join(', ')}: that is normal in the first seconds of a new cluster; otherwise start each of these hosts with this release of dwcp, or remove it`;
  return [
    identity === null || upgradeWaitsFor.length > 0 ? pendingUpgradeText : `cluster ${identity}`,
    ...disagreeing.map((host) => `  the replicated state of ${host} differs from this host's`),
    ...(problem === null ? [] : [`  ${problem}`]),
  ];
}

function describeReputation({
  host,
  suspicion,
  suspectedOf,
  convictedOf,
  isQuarantined,
}: HostRepute): string {
  const what =
    convictedOf === null
      ? `suspicion ${suspicion}, no proof (${suspectedOf})`
      : `convicted of ${convictedOf} (dwcp evidence list)`;
  return `  ${host}: ${what}${isQuarantined ? '; in quarantine' : ''}`;
}
