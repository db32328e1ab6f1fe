/**
 * Log replication. The leader probes until the logs match, then pipelines appends within the
 * follower's window. Entries are sent in parallel with the leader's own disk write.
 */
import { entryBytes } from '../entry-size.ts';
import { offerSnapshot } from '../snapshots/transfer.ts';
import type { ReplicaState } from '../state.ts';
import type { FollowerProgress } from './progress.ts';

/** Sends as many appends as the follower's state and window allow. */
export function replicateTo(state: ReplicaState, peer: FollowerProgress): void {
  while (sendAppend(state, peer)) {
    // The loop ends because each append fills the window further, or pauses probing.
  }
}

export function replicateToAll(state: ReplicaState): void {
  for (const peer of state.peers.values()) replicateTo(state, peer);
}

/**
 * Sends the new commit index at once, since followers cannot apply without it and the next append
 * may be far off.
 */
export function broadcastCommitIndex(state: ReplicaState): void {
  for (const peer of state.peers.values()) {
    replicateTo(state, peer);
    const followerCommit = Math.min(state.commit, peer.nextIndex - 1);
    if (peer.state === 'replicate' && followerCommit > peer.sentCommitIndex)
      sendEmptyAppend(state, peer);
  }
}

/**
 * Detects lost appends by sending an empty append after the last one. If accepted, it acknowledges
 * all earlier ones. If rejected, one was lost. Sent at most once per heartbeat interval.
 */
export function probeForLostAppends(state: ReplicaState, peer: FollowerProgress): void {
  if (state.nowUs - peer.lastResendUs < state.timing.heartbeatUs) return;
  const isBehind = peer.matchIndex < state.log.lastIndex;
  if (!isBehind && peer.state === 'replicate') return;
  peer.lastResendUs = state.nowUs;
  peer.isProbeInFlight = false;
  if (peer.state === 'replicate') sendEmptyAppend(state, peer);
  else if (peer.state === 'probe' && !sendAppend(state, peer)) sendEmptyAppend(state, peer);
}

/** Sends one append. Returns false if there are no entries to send or the window is full. */
function sendAppend(state: ReplicaState, peer: FollowerProgress): boolean {
  const { log, limits } = state;
  if (peer.isPaused || peer.nextIndex > log.lastIndex) return false;
  const previousIndex = peer.nextIndex - 1;
  const previousTerm = log.termAt(previousIndex);
  if (previousTerm === null) {
    offerSnapshot(state, peer);
    return false;
  }
  const availableBytes =
    peer.state === 'replicate' ? peer.inflights.freeBytes : limits.messageBytes;
  const entries = log.slice(
    peer.nextIndex,
    log.lastIndex,
    Math.min(availableBytes, limits.messageBytes),
  );
  const lastIndex = previousIndex + entries.length;
  if (peer.state === 'replicate') {
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    peer.inflights.add(lastIndex, bytes);
    peer.nextIndex = lastIndex + 1;
  } else {
    peer.isProbeInFlight = true;
  }
  peer.sentCommitIndex = Math.min(state.commit, lastIndex);
  const { term, commit } = state;
  const { round } = state.reads;
  state.send(
    {
      type: 'appendRequest',
      from: state.id,
      to: peer.id,
      term,
      previousIndex,
      previousTerm,
      entries,
      commit,
      round,
    },
    'term',
  );
  return true;
}

/** Sends an append without entries at `nextIndex`, as a probe or to pass on the commit index. */
function sendEmptyAppend(state: ReplicaState, peer: FollowerProgress): void {
  const previousIndex = peer.nextIndex - 1;
  const previousTerm = state.log.termAt(previousIndex);
  if (previousTerm === null) {
    offerSnapshot(state, peer);
    return;
  }
  if (peer.state === 'probe') peer.isProbeInFlight = true;
  peer.sentCommitIndex = Math.min(state.commit, previousIndex);
  const { term, commit } = state;
  const message = {
    type: 'appendRequest',
    from: state.id,
    to: peer.id,
    term,
    previousIndex,
    previousTerm,
    entries: [],
    commit,
    round: state.reads.round,
  } as const;
  state.send(message, 'term');
}
