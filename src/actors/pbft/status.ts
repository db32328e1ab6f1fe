/**
 * Converts a PBFT replica's status to the format that Raft replicas also use. The PBFT view is
 * reported as the term.
 */

import { CLUSTER_STUCK_TEXT } from '../../ports/group/ownership.ts';
import { PBFT_MEMBERS_MIN, pbftQuorumOf } from '../../protocols/consensus/quorum.ts';
import { primaryOf } from '../../protocols/pbft/primary.ts';
import type { PbftStatus } from '../../protocols/pbft/types.ts';
import { DwcpError } from '../../util/errors.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';

export interface PbftStatusInputs {
  readonly group: string;
  readonly self: string;
  readonly voters: readonly string[];
  /** Null while the replica is not running. */
  readonly status: PbftStatus | null;
  /** Voters without a link to this host. During bootstrap, voters whose keys are still unknown. */
  readonly missingVoters: readonly string[];
  readonly waitingProposalCount: number;
  /** The cluster does not know this host's current voting key. */
  readonly isOwnKeyUnknown: boolean;
  readonly haltReason: string | null;
}

export function pbftStatus(dependencies: PbftStatusInputs): ReplicaStatus {
  const { group, self, voters, status, missingVoters, haltReason } = dependencies;
  const problem = haltReason ?? problemOf(dependencies);
  const term = status?.clusterActiveView ?? status?.view ?? 0;
  const leader = problem === null ? (voters[primaryOf(term, voters.length) - 1] ?? null) : null;
  const applied = status?.executed ?? 0;
  return {
    group,
    self,
    voters,
    leader,
    phase: haltReason !== null ? 'halted' : status === null ? 'loading' : 'running',
    role: leader === self ? 'leader' : 'follower',
    term,
    missing: missingVoters,
    commitIndex: applied,
    appliedIndex: applied,
    waitingProposalCount: dependencies.waitingProposalCount,
    problem,
  };
}

function problemOf({
  self,
  voters,
  status,
  missingVoters,
  isOwnKeyUnknown,
}: PbftStatusInputs): string | null {
  if (isOwnKeyUnknown)
    return `the cluster does not know this host's voting key: run "dwcp group add ${self}" on its voters`;
  const unreachableText = `${missingVoters.join(', ')} unreachable`;
  if (status === null) return `the cluster is bootstrapping: ${unreachableText}`;
  const quorum = pbftQuorumOf(voters.length);
  if (voters.length - missingVoters.length < quorum)
    return `no quorum: ${unreachableText}, and ${quorum} of ${voters.length} hosts must agree`;
  if (status.isCheckingRollback)
    return 'this host has restarted, and is checking its last votes with the other voters';
  if (status.stuckReason !== null) return `${CLUSTER_STUCK_TEXT}: ${status.stuckReason}`;
  return status.clusterActiveView === null
    ? `the cluster is choosing a new primary (view ${status.view})`
    : null;
}

/** An error if there are too few voters to tolerate one Byzantine host, else null. */
export function tooFewVotersError({ length }: readonly string[]): DwcpError | null {
  if (length >= PBFT_MEMBERS_MIN) return null;
  return new DwcpError('ERR_DWCP_CONFIG', `${length} voters are too few for consensus "pbft"`, {
    hint: `It needs at least ${PBFT_MEMBERS_MIN} voters to tolerate a faulty one. Add voters with "dwcp group add".`,
  });
}
