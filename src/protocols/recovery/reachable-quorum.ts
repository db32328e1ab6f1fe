/**
 * Predicts whether the surviving hosts can elect a leader, by counting their pre-votes as Raft does.
 *
 * The host table cannot tell. Raft's configuration follows it some entries later, and needs a
 * majority of both the old and the new voters on the way. A voter with a damaged log may also be
 * reachable and yet withhold its vote.
 */

import type { ElectionState } from '../consensus/election-state.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import { configurationOfVoterSets } from '../raft/configuration/configuration.ts';
import { preVoteResult } from '../raft/election.ts';
import { coversLostTail } from '../raft/lost-tail.ts';
import { hasNewerLog, isOriginalMember, logEndOf, type Survivor } from './survivors.ts';

export interface ReachableQuorum {
  readonly reachableCount: number;
  readonly voterCount: number;
}

interface Elector {
  readonly id: number;
  readonly survivor: Survivor;
  readonly state: ElectionState;
}

/** Null if no survivor can win an election. `lastState` is the state after the newest log. */
export function findReachableQuorum(
  survivors: readonly Survivor[],
  lastState: OwnershipMachine,
): ReachableQuorum | null {
  const electors = electorsOf(survivors, lastState);
  const winner = electors.find((candidate) => canWin(candidate, electors));
  if (winner === undefined) return null;
  const voters = new Set(winner.state.voterSets.flat());
  const reachableCount = electors.filter(({ id }) => voters.has(id)).length;
  return { reachableCount, voterCount: voters.size };
}

/**
 * A host may report no state for the current log: it has no replica yet, or is still in an
 * earlier era. It then counts as undamaged, and as having the voters of the
 * newest log that was reported. If there is none, or its own log is newer, the host table must do.
 */
function electorsOf(
  survivors: readonly Survivor[],
  lastState: OwnershipMachine,
): readonly Elector[] {
  const { hosts } = lastState;
  const era = Math.max(...survivors.map((each) => each.era));
  const reportOf = (survivor: Survivor): ElectionState | undefined =>
    survivor.era === era ? survivor.election : undefined;
  // A removed host votes until Raft's configuration has dropped it too.
  const hasReplica = (each: Survivor): boolean =>
    each.era === era && (each.election !== undefined || each.lastTerm > 0);
  const members = survivors.filter((each) =>
    hosts.wasDismissed(each.host) ? hasReplica(each) : isOriginalMember(each, lastState),
  );
  const membersWithElectionState = members.filter(reportOf);
  const newest = membersWithElectionState.find(
    (each) => !membersWithElectionState.some((other) => hasNewerLog(other, each)),
  );
  const hostTableVoterIds = hosts.voters().flatMap((host) => hosts.hostNumberOf(host) ?? []);
  return members.flatMap((survivor) => {
    const id = hosts.hostNumberOf(survivor.host);
    if (id === null) return [];
    const reportedElectionState =
      newest && !hasNewerLog(survivor, newest) ? newest.election : undefined;
    const voterSets = reportedElectionState?.voterSets ?? [hostTableVoterIds];
    const isEligible = voterSets.flat().includes(id);
    const assumedElectionState = { voterSets, isEligible, isVoteDamaged: false, lostTailEnd: null };
    return { id, survivor, state: reportOf(survivor) ?? assumedElectionState };
  });
}

function canWin({ survivor, state }: Elector, electors: readonly Elector[]): boolean {
  if (!state.isEligible || state.isVoteDamaged) return false;
  const grantingElectors = electors.filter(
    (each) => !each.state.isVoteDamaged && !hasNewerLog(each.survivor, survivor),
  );
  const damaged = grantingElectors.filter(
    (each) => !coversLostTail(each.state, logEndOf(survivor)),
  );
  const result = preVoteResult({
    configuration: configurationOfVoterSets(state.voterSets),
    lostTailEnd: state.lostTailEnd,
    votes: new Map(grantingElectors.map(({ id }) => [id, true])),
    damagedPreVoters: new Set(damaged.map(({ id }) => id)),
  });
  return result === 'won' || result === 'unanimous';
}
