/**
 * Leader election. A replica first runs a pre-vote, so that a partitioned replica cannot depose a
 * leader with an inflated term. Voters reject candidates for the minimum election timeout after
 * hearing from a leader (leader stickiness). A candidate sends vote requests, and counts its own
 * vote, only once its term and vote are durable. Otherwise it could crash and campaign in the same
 * term with a shorter log.
 */
import type { ElectionState } from '../consensus/election-state.ts';
import { isVoter, voterSetsOf } from './configuration/configuration.ts';
import { type VoteResult, voteResult } from './configuration/quorum.ts';
import type { PreVoteReply, PreVoteRequest, VoteReply, VoteRequest } from './data.ts';
import { coversLostTail } from './lost-tail.ts';
import { dropForwardedReads } from './reads/read-drop.ts';
import { expireForwardedReads } from './reads/read-index.ts';
import {
  armHeartbeatTimer,
  beginHeartbeatRound,
  lastQuorumContactUs,
} from './replication/heartbeat.ts';
import { appendAsLeader, syncPeersWithConfiguration } from './replication/leader-log.ts';
import { replicateToAll } from './replication/replication.ts';
import { becomeFollower } from './role.ts';
import type { ReplicaState } from './state.ts';

const CAMPAIGN_REASONS = {
  transfer: 'the leader is transferring leadership',
  majority: 'a quorum granted the pre-vote',
  unanimous: 'all voters granted the pre-vote, despite a corrupt log tail',
} as const;

/** Undefined for a joining replica that knows no voter yet. */
export function electionStateOf(state: ReplicaState): ElectionState | undefined {
  if (state.configuration.voters.size === 0) return undefined;
  return {
    voterSets: voterSetsOf(state.configuration),
    isEligible: isEligibleCandidate(state),
    isVoteDamaged: state.voteDamaged,
    lostTailEnd: state.lostTailEnd,
  };
}

export function onElectionTimer(state: ReplicaState): void {
  state.markElectionTimerFired();
  if (state.role === 'leader') return;
  expireForwardedReads(state);
  if (state.nowUs < state.electionDeadlineUs) return state.armElectionTimer();
  if (mayStartElection(state)) return startPreVote(state);
  state.randomizeElectionTimeout();
}

/**
 * A leader that stops or crashes closes its connections, so its followers need not wait long. If it
 * is alive, the voters that still hear it refuse the pre-vote, and its next message restores the wait.
 */
export function onLeaderUnreachable(state: ReplicaState): void {
  const { promptElectionUs } = state.timing;
  if (promptElectionUs === undefined) return;
  state.lastLeaderContactUs = Number.NEGATIVE_INFINITY;
  state.electionDeadlineUs = state.nowUs + promptElectionUs + state.random.below(promptElectionUs);
  state.armElectionTimer();
}

function mayStartElection(state: ReplicaState): boolean {
  const isInstalling = state.partialSnapshot?.phase === 'installing';
  return isEligibleCandidate(state) && !state.voteDamaged && !isInstalling && !state.isDiskStalled;
}

/**
 * A replica that the latest configuration removes may still campaign until that configuration is
 * committed, because it may have the only log that can win (Raft thesis, figure 4.6).
 */
function isEligibleCandidate({ configurations, commit, id }: ReplicaState): boolean {
  if (isVoter(configurations.current, id)) return true;
  const { currentIndex } = configurations;
  return currentIndex > commit && isVoter(configurations.at(currentIndex - 1), id);
}

export function startPreVote(state: ReplicaState): void {
  // Do not campaign while we have recently heard from a leader. Its read lease assumes that we vote
  // for no other candidate for an election timeout, and that includes ourselves.
  if (state.role === 'leader' || !mayStartElection(state) || believesLeaderAlive(state)) return;
  becomeCandidate(state, 'preCandidate', 'the election timeout expired');
  state.votes.set(state.id, true);
  state.damagedPreVoters.clear();
  const term = state.term + 1;
  const { lastIndex, lastTerm } = state.log;
  for (const to of otherVoters(state)) {
    state.send({ type: 'preVoteRequest', from: state.id, to, term, lastIndex, lastTerm }, 'none');
  }
  tallyVotes(state);
}

export function startElection(
  state: ReplicaState,
  why: 'transfer' | 'majority' | 'unanimous',
): void {
  if (state.role === 'leader' || !mayStartElection(state)) return;
  const unanimous = why === 'unanimous';
  if (state.lostTailEnd !== null && !unanimous) return;
  state.setTerm(state.term + 1, state.id);
  becomeCandidate(state, 'candidate', CAMPAIGN_REASONS[why]);
  state.isUnanimousCampaign = unanimous;
  const transfer = why === 'transfer';
  const { term } = state;
  const { lastIndex, lastTerm } = state.log;
  for (const to of otherVoters(state)) {
    state.send(
      { type: 'voteRequest', from: state.id, to, term, lastIndex, lastTerm, transfer, unanimous },
      'all',
    );
  }
}

function becomeCandidate(
  state: ReplicaState,
  role: 'preCandidate' | 'candidate',
  reason: string,
): void {
  state.votes.clear();
  state.changeRole(role, null, reason);
  dropForwardedReads(state);
  state.randomizeElectionTimeout();
}

function otherVoters(state: ReplicaState): readonly number[] {
  const all = new Set(voterSetsOf(state.configuration).flat());
  all.delete(state.id);
  return [...all].sort((a, b) => a - b);
}

/** Called after every write. A candidate's own vote counts once it is durable. */
export function countOwnVote(state: ReplicaState): void {
  if (state.role !== 'candidate' || !state.disk.isTermDurable || state.votes.has(state.id)) return;
  state.votes.set(state.id, true);
  tallyVotes(state);
}

function tallyVotes(state: ReplicaState): void {
  const result = state.role === 'preCandidate' ? preVoteResult(state) : electionResult(state);
  if (result === 'lost') becomeFollower(state, state.term, null, 'the election was lost');
  if (result === 'lost' || result === 'pending') return;
  if (state.role === 'candidate') becomeLeader(state);
  else startElection(state, result === 'won' ? 'majority' : 'unanimous');
}

/** The votes that a candidate has collected, and what decides how they count. */
interface VoteTally extends Pick<ReplicaState, 'configuration' | 'lostTailEnd'> {
  readonly votes: ReadonlyMap<number, boolean>;
  readonly damagedPreVoters: ReadonlySet<number>;
}

/**
 * Counts the pre-votes. A quorum of voters with intact logs is enough. But if the quorum needs a
 * voter that lost the end of its log to corruption, then all voters must agree. The same holds if
 * the candidate itself lost the end of its log.
 */
export function preVoteResult(tally: VoteTally): VoteResult | 'unanimous' {
  const { configuration, votes, damagedPreVoters, lostTailEnd } = tally;
  if (lostTailEnd === null) {
    const intactVotes = [...votes].filter(([id]) => !damagedPreVoters.has(id));
    const result = voteResult(configuration, new Map(intactVotes));
    if (result !== 'pending') return result;
  }
  if (isUnanimous(tally)) return 'unanimous';
  return voteResult(configuration, votes) === 'lost' ? 'lost' : 'pending';
}

function electionResult(state: ReplicaState): VoteResult {
  const { configuration, votes } = state;
  if (!state.isUnanimousCampaign) return voteResult(configuration, votes);
  if ([...votes.values()].includes(false)) return 'lost';
  return isUnanimous(state) ? 'won' : 'pending';
}

function isUnanimous({ configuration, votes }: VoteTally): boolean {
  return voterSetsOf(configuration)
    .flat()
    .every((id) => votes.get(id) === true);
}

function becomeLeader(state: ReplicaState): void {
  state.votes.clear();
  state.peers.clear();
  state.isReadLeaseRevoked = false;
  state.lastActivityUs = state.nowUs;
  state.quiescenceEndUs = null;
  state.uncommittedBytes = 0;
  state.reads.resetForNewTerm();
  state.changeRole('leader', state.id, 'elected');
  if (state.leadershipTransfer !== null) {
    const { to } = state.leadershipTransfer;
    state.leadershipTransfer = null;
    state.emit({
      type: 'transferEnded',
      to,
      ok: false,
      reason: `${state.id} was elected leader again`,
    });
  }
  syncPeersWithConfiguration(state);
  for (const peer of state.peers.values()) peer.probeFrom(state.log.lastIndex + 1);
  // This replica is now the leader, so its log is authoritative. Entries that it lost to corruption
  // no longer matter.
  state.lostTailEnd = null;
  appendAsLeader(state, { kind: 'noop' });
  replicateToAll(state);
  beginHeartbeatRound(state);
  armHeartbeatTimer(state);
}

// Voting -----------------------------------------------------------------------------------------

/** Leader stickiness: true while we believe that a leader is alive, so candidates are rejected. */
export function believesLeaderAlive(state: ReplicaState): boolean {
  const lastContactUs =
    state.role === 'leader' ? lastQuorumContactUs(state) : state.lastLeaderContactUs;
  return state.nowUs - lastContactUs < state.timing.electionUs;
}

/**
 * Raft's check that a candidate's log is at least as up-to-date as ours. It uses only the entries
 * that we still have, so callers must check separately for entries lost to corruption.
 */
function isCandidateUpToDate(state: ReplicaState, lastIndex: number, lastTerm: number): boolean {
  return !state.voteDamaged && state.log.isNoNewerThan(lastIndex, lastTerm);
}

export function onPreVoteRequest(state: ReplicaState, message: PreVoteRequest): void {
  const { from: to, lastIndex, lastTerm } = message;
  const granted =
    message.term > state.term &&
    !believesLeaderAlive(state) &&
    isCandidateUpToDate(state, lastIndex, lastTerm);
  const term = granted ? message.term : state.term;
  const damaged = granted && !coversLostTail(state, { index: lastIndex, term: lastTerm });
  state.send(
    { type: 'preVoteReply', from: state.id, to, term, granted, damaged },
    granted ? 'none' : 'term',
  );
}

export function onPreVoteReply(state: ReplicaState, message: PreVoteReply): void {
  if (state.role !== 'preCandidate') return;
  if (message.granted && message.term !== state.term + 1) return;
  state.votes.set(message.from, message.granted);
  if (message.granted && message.damaged) state.damagedPreVoters.add(message.from);
  tallyVotes(state);
}

/**
 * Handles a vote request for our current term. The caller has already adopted a higher term or
 * rejected a lower one. The vote is refused if we recently heard from a leader, even one of the
 * previous term, unless that leader asked for this election.
 */
export function onVoteRequest(state: ReplicaState, message: VoteRequest): void {
  const { from: to, lastIndex, lastTerm, transfer, unanimous } = message;
  const { term } = state;
  const hasCurrentLeader = state.leader !== null || (!transfer && believesLeaderAlive(state));
  const isVoteAvailable = state.vote === to || (state.vote === null && !hasCurrentLeader);
  const isLostTailCovered =
    unanimous || coversLostTail(state, { index: lastIndex, term: lastTerm });
  const granted =
    isVoteAvailable && isLostTailCovered && isCandidateUpToDate(state, lastIndex, lastTerm);
  if (granted) {
    if (state.vote === null) state.setTerm(term, to);
    state.randomizeElectionTimeout();
  }
  state.send({ type: 'voteReply', from: state.id, to, term, granted }, 'term');
}

export function onVoteReply(state: ReplicaState, message: VoteReply): void {
  if (state.role !== 'candidate') return;
  state.votes.set(message.from, message.granted);
  tallyVotes(state);
}
