/**
 * Slows the heartbeats of an idle cluster, if `timing.restUs` is set.
 *
 * An idle leader announces a rest in its heartbeats, and keeps its pace until every reachable
 * follower has accepted. A resting follower acts as if it would hear from the leader until the rest
 * ends: it starts no election and rejects candidates. Any work ends the rest. A follower then asks
 * the leader for a heartbeat, and its election timeout runs from that moment.
 *
 * Only liveness depends on this. Leases and reads count real replies, and resting never shortens
 * the time for which a voter rejects candidates.
 */
import { highestQuorumValue } from './configuration/quorum.ts';
import type { Heartbeat, HeartbeatReply, Message } from './data.ts';
import type { FollowerProgress } from './replication/progress.ts';
import type { ReplicaState } from './state.ts';
import type { Input } from './types.ts';

/** A leader is idle after this many election timeouts without work. */
const IDLE_AFTER_ELECTION_TIMEOUTS = 2;
/** Rounds are numbered from 1, so a reply to this one confirms nothing. It only ends a rest. */
const WAKE_ONLY_ROUND = 0;

/** Called before each input is handled. */
export function wakeIfNeeded(state: ReplicaState, input: Input): void {
  if (state.timing.restUs === undefined || input.type === 'timer') return;
  if (input.type === 'read' && input.guarantee.kind === 'stale') return;
  if (state.role === 'leader') {
    if (input.type !== 'message' || !isRoutineHeartbeatReply(state, input.message))
      wakeLeader(state);
  } else if (state.lastLeaderContactUs > state.nowUs && needsLeader(state, input)) {
    wakeFollower(state, input.type !== 'message');
  }
}

// Leader -----------------------------------------------------------------------------------------

function isRoutineHeartbeatReply(state: ReplicaState, message: Message): boolean {
  if (message.type !== 'heartbeatReply' || message.round === WAKE_ONLY_ROUND) return false;
  return state.quiescenceEndUs === null || message.isResting === true;
}

function wakeLeader(state: ReplicaState): void {
  state.lastActivityUs = state.nowUs;
  if (state.quiescenceEndUs === null) return;
  endQuiescence(state);
  state.emit({ type: 'setTimer', id: 'heartbeat', atUs: state.nowUs });
}

/** The followers that rested owed no reply meanwhile, so their silence counts from the rest's end. */
export function endQuiescence(state: ReplicaState): void {
  if (state.quiescenceEndUs === null) return;
  for (const peer of state.peers.values()) {
    if (peer.quiescenceEndUs >= state.quiescenceEndUs)
      peer.lastWakeUs = Math.min(state.nowUs, state.quiescenceEndUs);
    peer.quiescenceEndUs = Number.NEGATIVE_INFINITY;
  }
  state.quiescenceEndUs = null;
}

/** The rest to announce in a round that begins now, if any. */
export function quiescenceToAnnounce(state: ReplicaState): Pick<Heartbeat, 'restUs'> {
  const { restUs } = state.timing;
  return restUs !== undefined && isLeaderIdle(state) ? { restUs } : {};
}

function isLeaderIdle(state: ReplicaState): boolean {
  const { lastIndex, stableIndex } = state.log;
  if (state.nowUs - state.lastActivityUs < IDLE_AFTER_ELECTION_TIMEOUTS * state.timing.electionUs)
    return false;
  if (state.leadershipTransfer !== null || state.reads.count > 0) return false;
  if (state.commit < lastIndex || stableIndex < lastIndex) return false;
  return reachablePeers(state).every((peer) => peer.canQuiesce && peer.matchIndex === lastIndex);
}

function reachablePeers({ peers, nowUs, timing }: ReplicaState): readonly FollowerProgress[] {
  return [...peers.values()].filter((peer) => nowUs - peer.silentSinceUs < timing.electionUs);
}

export function recordPeerQuiescence(
  state: ReplicaState,
  peer: FollowerProgress,
  reply: HeartbeatReply,
): void {
  const { restUs } = state.timing;
  if (restUs === undefined || reply.round < peer.ackedRound) return;
  peer.canQuiesce = reply.isResting !== undefined;
  peer.quiescenceEndUs = reply.isResting
    ? peer.ackedRoundStartUs + restUs
    : Number.NEGATIVE_INFINITY;
  quiesceIfAccepted(state);
}

/** Postpones the next heartbeat if a quorum rests, and so does every reachable follower. */
export function quiesceIfAccepted(state: ReplicaState): void {
  const { restUs, heartbeatUs } = state.timing;
  if (restUs === undefined || state.quiescenceEndUs !== null || !isLeaderIdle(state)) return;
  const quorumQuiescenceEndUs = highestQuorumValue(state.configuration, (id) =>
    id === state.id ? state.nowUs + restUs : (state.peers.get(id)?.quiescenceEndUs ?? 0),
  );
  const heartbeatDeadlineUs = Math.min(
    quorumQuiescenceEndUs,
    ...reachablePeers(state).map((peer) => peer.quiescenceEndUs),
  );
  // At a multiple of the interval, the process wakes once for this and its other periodic work.
  const atUs = Math.floor(heartbeatDeadlineUs / restUs) * restUs;
  if (atUs <= state.nowUs + heartbeatUs) return;
  state.quiescenceEndUs = atUs;
  state.emit({ type: 'setTimer', id: 'heartbeat', atUs });
}

// Follower ---------------------------------------------------------------------------------------

/** Begins the rest that a heartbeat announces, and returns what the reply says about it. */
export function acceptQuiescence(
  state: ReplicaState,
  { restUs }: Heartbeat,
): Pick<HeartbeatReply, 'isResting'> {
  if (state.timing.restUs === undefined) return {};
  // The election timer also expires forwarded reads.
  if (
    restUs === undefined ||
    restUs > state.timing.restUs ||
    state.reads.forwardedReadDeadlinesUs.size > 0
  )
    return { isResting: false };
  state.lastLeaderContactUs = state.nowUs + restUs;
  state.electionDeadlineUs = state.lastLeaderContactUs + state.electionTimeoutUs;
  state.armElectionTimer();
  return { isResting: true };
}

function needsLeader(state: ReplicaState, input: Input): boolean {
  switch (input.type) {
    case 'message':
      return input.message.type !== 'heartbeat' && input.message.type !== 'appendRequest';
    case 'unreachable':
      return input.id === state.leader;
    case 'propose':
    case 'changeConfiguration':
    case 'transferLeadership':
    case 'read':
    case 'campaign':
    case 'wake':
      return true;
    default:
      return false;
  }
}

/** The first to wake tells the other voters too. If the leader is dead, it needs their votes. */
function wakeFollower(state: ReplicaState, shouldWakeVoters: boolean): void {
  state.lastLeaderContactUs = state.nowUs;
  state.postponeElection();
  const { id: from, term, leader, configuration } = state;
  const recipients = new Set(
    shouldWakeVoters ? [...configuration.voters, ...configuration.votersOutgoing] : [],
  );
  if (leader !== null) recipients.add(leader);
  recipients.delete(from);
  for (const to of recipients) {
    state.send(
      { type: 'heartbeatReply', from, to, term, round: WAKE_ONLY_ROUND, isResting: false },
      'term',
    );
  }
}
