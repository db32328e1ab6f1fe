/**
 * The leader's view of one follower, which is in one of three states:
 *
 *   probe      one append at a time, until the point where the logs match is found
 *   replicate  appends are pipelined, within the flow control window
 *   snapshot   the entries that it needs are compacted, so it gets a snapshot first
 *
 * Invariant: matchIndex < nextIndex.
 */
import { assert } from '../../../util/assert.ts';
import type { LogIndex, ReplicaId, Snapshot } from '../data.ts';
import type { RaftLimits } from '../types.ts';
import { InflightWindow } from './inflights.ts';

export interface SnapshotTransfer {
  readonly snapshot: Snapshot;
  acknowledgedBytes: number;
  /**
   * The offset of the snapshot chunk being read or sent. Null until the follower has answered the
   * leader's offer of the snapshot.
   */
  requestedOffset: number | null;
  lastSentUs: number;
}

export class FollowerProgress {
  readonly id: ReplicaId;
  state: 'probe' | 'replicate' | 'snapshot' = 'probe';
  matchIndex: LogIndex = 0;
  nextIndex: LogIndex;
  readonly inflights: InflightWindow;
  snapshotTransfer: SnapshotTransfer | null = null;
  /**
   * An append that tests where the logs match is in flight. No other is sent until the follower
   * answers it or a heartbeat.
   */
  isProbeInFlight = false;
  /** The commit index last sent to this follower, so that each advance is sent only once. */
  sentCommitIndex: LogIndex = 0;
  lastContactUs: number;
  /** The latest heartbeat round that the follower acknowledged, and when that round began. */
  ackedRound = 0;
  ackedRoundStartUs: number = Number.NEGATIVE_INFINITY;
  lastResendUs: number = Number.NEGATIVE_INFINITY;
  canQuiesce = false;
  /** The end of the rest that the follower has accepted, and of the last one that it took. */
  quiescenceEndUs: number = Number.NEGATIVE_INFINITY;
  lastWakeUs: number = Number.NEGATIVE_INFINITY;

  constructor(id: ReplicaId, nextIndex: LogIndex, limits: RaftLimits, nowUs: number) {
    this.id = id;
    this.nextIndex = nextIndex;
    this.inflights = new InflightWindow(limits.inflightMessages, limits.inflightBytes);
    // A new member has had no chance to reply yet, so measure its silence from now.
    this.lastContactUs = nowUs;
  }

  get silentSinceUs(): number {
    return Math.max(this.lastContactUs, this.lastWakeUs);
  }

  get isPaused(): boolean {
    if (this.state === 'probe') return this.isProbeInFlight;
    return this.state === 'snapshot' || this.inflights.isFull;
  }

  /** Records that the follower holds every entry up to `index`. True when `matchIndex` grew. */
  acknowledge(index: LogIndex): boolean {
    const hasAdvanced = index > this.matchIndex;
    this.matchIndex = Math.max(this.matchIndex, index);
    this.nextIndex = Math.max(this.nextIndex, this.matchIndex + 1);
    this.inflights.freeThrough(this.matchIndex);
    if (this.state === 'probe') this.#enter('replicate', this.matchIndex + 1);
    else if (
      this.snapshotTransfer !== null &&
      this.matchIndex >= this.snapshotTransfer.snapshot.index
    ) {
      this.#enter('replicate', this.matchIndex + 1);
    }
    return hasAdvanced;
  }

  probeFrom(nextIndex: LogIndex): void {
    this.#enter('probe', Math.max(nextIndex, this.matchIndex + 1));
  }

  beginSnapshotTransfer(snapshot: Snapshot, nowUs: number): void {
    this.#enter('snapshot', Math.max(this.nextIndex, this.matchIndex + 1));
    this.snapshotTransfer = {
      snapshot,
      acknowledgedBytes: 0,
      requestedOffset: null,
      lastSentUs: nowUs,
    };
  }

  #enter(state: FollowerProgress['state'], nextIndex: LogIndex): void {
    assert(nextIndex > this.matchIndex, 'nextIndex is above matchIndex');
    this.state = state;
    this.nextIndex = nextIndex;
    this.isProbeInFlight = false;
    this.snapshotTransfer = null;
    this.inflights.clear();
  }
}
