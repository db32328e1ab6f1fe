/** A copy of the replica's observable state, for operators and test checkers. */
import type { ReplicaState } from './state.ts';
import type { PeerStatus, RaftStatus } from './types.ts';

export function statusOf(state: ReplicaState): RaftStatus {
  const { log, configurations } = state;
  return {
    id: state.id,
    role: state.role,
    term: state.term,
    vote: state.vote,
    leader: state.leader,
    configuration: configurations.current,
    configurationIndex: configurations.currentIndex,
    firstIndex: log.firstIndex,
    lastIndex: log.lastIndex,
    stableIndex: log.stableIndex,
    commitIndex: state.commit,
    appliedIndex: state.appliedIndex,
    snapshot: state.snapshot,
    uncommittedBytes: state.uncommittedBytes,
    peers: peerStatusesOf(state),
    transferTo: state.leadershipTransfer?.to ?? null,
    halted: state.haltReason,
  };
}

function peerStatusesOf(state: ReplicaState): readonly PeerStatus[] {
  return [...state.peers.values()].map((peer) => ({
    id: peer.id,
    state: peer.state,
    matchIndex: peer.matchIndex,
    nextIndex: peer.nextIndex,
    inflightMessages: peer.inflights.messages,
    inflightBytes: peer.inflights.bytes,
    lastContactUs: peer.lastContactUs,
    snapshotBytesAcknowledged: peer.snapshotTransfer?.acknowledgedBytes ?? 0,
  }));
}
