/** Formats the cluster's consensus state for `dwcp status` and `dwcp group consensus`. */

import type { GroupConsensus, HostRepute } from '../ports/group/group.ts';
import type { GroupView } from '../ports/group/ownership.ts';
import { printable } from '../util/printable.ts';

export function describeConsensus(consensus: GroupConsensus): readonly string[] {
  const { engine, sinceMs, why, motions: proposals, reputes } = consensus;
  const sinceSuffix = sinceMs === null ? '' : ` since ${new Date(sinceMs).toJSON()}: ${why}`;
  const lines = [
    `consensus ${engine}${sinceSuffix}`,
    ...proposals.map(({ what, by, needed }) => {
      const next =
        by.length < needed
          ? `${needed - by.length} more must consent`
          : 'the voters are signing the handover';
      return `  "${what}" has the consent of ${by.join(', ')}; ${next}`;
    }),
    ...reputes.map(describeReputation),
  ];
  // Some of this text comes from other hosts.
  return lines.map((line) => printable(line));
}

export function describeCluster({
  cluster,
  voters,
  leader,
  problem,
}: GroupView): readonly string[] {
  const { identity, upgradeWaitsFor } = cluster;
  const upgradeText = `  the upgrade to the next data format waits for ${upgradeWaitsFor.join(', ')}: that is normal in the first seconds of a new cluster; otherwise start each of these hosts with this release of dwcp, or remove it`;
  return [
    `cluster ${identity ?? 'without an ID yet'}, with the voters ${voters.join(', ')}`,
    ...(upgradeWaitsFor.length === 0 ? [] : [upgradeText]),
    // Without a leader, the problem heads the status already.
    ...(leader === null || problem === null ? [] : [`  ${problem}`]),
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
