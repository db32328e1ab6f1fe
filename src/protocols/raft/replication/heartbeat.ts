/**
 * Heartbeat rounds. Each round sends a numbered heartbeat to all followers. Replies from a quorum
 * prove that this replica was still leader when the round began. Reads, leases and check-quorum
 * rely on this.
 */
import { assert } from '../../../util/assert.ts';
import { highestQuorumValue } from '../configuration/quorum.ts';
import { expireLeadershipTransfer, handOverLeadership } from '../leadership-transfer.ts';
import { endQuiescence, quiesceIfAccepted, quiescenceToAnnounce } from '../quiescence.ts';
import { answerRead } from '../reads/read-release.ts';
import { becomeFollower } from '../role.ts';
import type { ReplicaState } from '../state.ts';
import type { FollowerProgress } from './progress.ts';

export function onHeartbeatTimer(state: ReplicaState): void {
  if (state.role !== 'leader') return;
  endQuiescence(state);
  if (lastQuorumContactUs(state) < state.nowUs - state.timing.electionUs) {
    return becomeFollower(
      state,
      state.term,
      null,
      'no quorum answered within the election timeout',
    );
  }
  if (state.isDiskStalled && hasQuorumWithoutSelf(state)) {
    handOverLeadership(state);
    return becomeFollower(state, state.term, null, 'the disk stalled');
  }
  expireLeadershipTransfer(state);
  beginHeartbeatRound(state);
  armHeartbeatTimer(state);
  // A leader without followers gets no reply that could begin its rest.
  quiesceIfAccepted(state);
}

/** Otherwise any other leader would wait for this replica's disk too. */
function hasQuorumWithoutSelf(state: ReplicaState): boolean {
  return highestQuorumValue(state.configuration, (id) => (id === state.id ? 0 : 1)) === 1;
}

export function armHeartbeatTimer(state: ReplicaState): void {
  const atUs = state.nowUs + state.timing.heartbeatUs;
  state.emit({ type: 'setTimer', id: 'heartbeat', atUs });
}

/**
 * Starts a round of heartbeats to all followers. Once a quorum has replied, this replica has
 * confirmed its leadership for the reads that are waiting now.
 */
export function beginHeartbeatRound(state: ReplicaState): void {
  const { reads } = state;
  const round = reads.beginRound(state.nowUs);
  if (state.hasCommittedInTerm) {
    for (const read of reads.awaitingRound) {
      reads.awaitingQuorum.push({ ...read, round, index: state.commit });
    }
    reads.awaitingRound = [];
  }
  const quiescenceFields = quiescenceToAnnounce(state);
  for (const peer of state.peers.values()) {
    const commit = Math.min(state.commit, peer.matchIndex);
    const { id: to } = peer;
    state.send(
      {
        type: 'heartbeat',
        from: state.id,
        to,
        term: state.term,
        commit,
        round,
        ...quiescenceFields,
      },
      'term',
    );
  }
  confirmReads(state);
}

/**
 * Starts a heartbeat round to confirm leadership for the waiting reads. If earlier reads are still
 * being confirmed, the new ones wait and share the next round.
 */
export function startWaitingReads(state: ReplicaState): void {
  const { reads } = state;
  if (reads.awaitingRound.length === 0 || reads.awaitingQuorum.length > 0) return;
  if (state.hasCommittedInTerm) beginHeartbeatRound(state);
}

/**
 * Records a follower's reply to heartbeat round `round`. It shows that the follower is alive and
 * still accepted this leader when the round began, which may release waiting reads.
 */
export function recordFollowerContact(
  state: ReplicaState,
  peer: FollowerProgress,
  round: number,
): void {
  peer.lastContactUs = state.nowUs;
  if (round <= peer.ackedRound) return;
  assert(round <= state.reads.round, 'a heartbeat round begins before it is acknowledged');
  peer.ackedRound = round;
  peer.ackedRoundStartUs = state.reads.roundStartUs(round) ?? peer.ackedRoundStartUs;
  confirmReads(state);
}

function confirmReads(state: ReplicaState): void {
  const { reads } = state;
  if (reads.awaitingQuorum.length === 0) return;
  const confirmedRound = highestQuorumValue(state.configuration, (id) =>
    id === state.id ? reads.round : (state.peers.get(id)?.ackedRound ?? 0),
  );
  const count = reads.awaitingQuorum.findIndex(({ round }) => round > confirmedRound);
  const ready = reads.awaitingQuorum.splice(0, count < 0 ? reads.awaitingQuorum.length : count);
  for (const { requestId, from, index } of ready) {
    if (from === null) answerRead(state, requestId, index, 'linearizable');
    else {
      const { id: to, incarnation } = from;
      const { term } = state;
      state.send(
        { type: 'readIndexReply', from: state.id, to, term, incarnation, requestId, index },
        'term',
      );
    }
  }
  if (ready.length > 0) startWaitingReads(state);
}

export function lastQuorumContactUs(state: ReplicaState): number {
  return highestQuorumValue(state.configuration, (id) =>
    id === state.id ? state.nowUs : (state.peers.get(id)?.silentSinceUs ?? 0),
  );
}

/** The start time of the latest round of heartbeats that a quorum has acknowledged. */
export function confirmedRoundStartUs(state: ReplicaState): number {
  return highestQuorumValue(state.configuration, (id) =>
    id === state.id
      ? state.nowUs
      : (state.peers.get(id)?.ackedRoundStartUs ?? Number.NEGATIVE_INFINITY),
  );
}
