/**
 * Runs the work that Raft requests of the replicated state machine strictly in order: applying
 * entries, restoring snapshots and taking snapshots. A restore waits for the disk, and blocks all
 * later work.
 */

import type { Application } from '../../protocols/consensus/application.ts';
import { DIGEST_EVERY_ENTRIES } from '../../protocols/consensus/digests.ts';
import type { HashedData } from '../../protocols/consensus/hashing.ts';
import type { Entry, Snapshot } from '../../protocols/raft/data.ts';
import { entryBytes } from '../../protocols/raft/entry-size.ts';
import { logTailOf } from '../../protocols/raft/raft.ts';
import { SessionMachine } from '../../protocols/raft/session-machine.ts';
import type { Effect, Raft } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import type { LogTail } from '../consensus/messages.ts';
import { type ReplicaProposals, SESSION_LIMITS } from './proposals.ts';

export type StateMachineEffect = Extract<
  Effect,
  { readonly type: 'apply' | 'restore' | 'takeSnapshot' }
>;

export interface StateMachineDriver {
  /** Starts reading a snapshot. The driver must then call `restored`, or halt the replica. */
  readonly loadSnapshot: (snapshot: Snapshot) => void;
  readonly saveSnapshot: (at: SnapshotMetadata, parts: readonly Uint8Array[]) => void;
  readonly onApplied: (index: number) => void;
  /** Asks for a call of `resume` in a later turn of the event loop. Without it, work never pauses. */
  readonly pause?: () => void;
}

export type SnapshotMetadata = Pick<Snapshot, 'index' | 'term' | 'configuration'>;

/** A replica that restarts or catches up may have a whole log to apply. */
const APPLIED_BYTES_PER_YIELD = 2 ** 20;

export class ReplicaMachine {
  readonly #sessions: SessionMachine;
  readonly #proposals: ReplicaProposals;
  readonly #driver: StateMachineDriver;
  readonly #queue: StateMachineEffect[] = [];
  #restoringSnapshot: Snapshot | null = null;
  #isRunningQueue = false;
  #bytesSinceYield = 0;

  constructor(application: Application, proposals: ReplicaProposals, driver: StateMachineDriver) {
    this.#sessions = new SessionMachine(application, SESSION_LIMITS);
    this.#proposals = proposals;
    this.#driver = driver;
  }

  get appliedIndex(): number {
    return this.#sessions.appliedIndex;
  }

  /** A snapshot of the current state, for a follower that has none. */
  encode(): { readonly index: number; readonly parts: readonly Uint8Array[] } {
    return { index: this.appliedIndex, parts: this.#sessions.encodeInParts() };
  }

  unappliedLogTail(raft: Raft): LogTail {
    const { lastTerm, lastIndex, entries, election } = logTailOf(raft, this.appliedIndex);
    const applyTo = (application: Application): void => {
      const copy = new SessionMachine(application, SESSION_LIMITS);
      copy.restore(this.#sessions.encode());
      copy.apply(entries);
    };
    return { lastTerm, lastIndex, election, applyTo };
  }

  work(work: StateMachineEffect): void {
    this.#queue.push(work);
    this.#run();
  }

  resume(): void {
    this.#bytesSinceYield = 0;
    this.#run();
  }

  /**
   * Restores the state from a snapshot that has been read. Returns false if `data` does not match
   * the snapshot's digest.
   */
  restored(snapshot: Snapshot, { data, digest }: HashedData): boolean {
    if (digest !== snapshot.digest) return false;
    this.#restoringSnapshot = null;
    this.#sessions.restore(data);
    assert(this.appliedIndex === snapshot.index, 'a snapshot holds the state at its index');
    this.#proposals.onSnapshotInstalled();
    this.#driver.onApplied(snapshot.index);
    this.#run();
    return true;
  }

  /** Reporting progress can bring more work, which must wait for the rest of the current one. */
  #run(): void {
    if (this.#isRunningQueue) return;
    this.#isRunningQueue = true;
    this.#runQueue();
    this.#isRunningQueue = false;
  }

  #runQueue(): void {
    while (this.#restoringSnapshot === null) {
      const { pause } = this.#driver;
      if (pause && this.#bytesSinceYield >= APPLIED_BYTES_PER_YIELD) return pause();
      const work = this.#queue.shift();
      if (work === undefined) return;
      if (work.type === 'apply') this.#apply(work.entries);
      else if (work.type === 'takeSnapshot') this.#takeSnapshot(work);
      else {
        this.#restoringSnapshot = work.snapshot;
        this.#driver.loadSnapshot(work.snapshot);
      }
    }
  }

  /**
   * Applies committed entries, pausing at each index that is a multiple of `DIGEST_EVERY_ENTRIES`.
   * Hosts compare hashes of their state at those indexes, so every host must stop exactly there.
   */
  #apply(entries: readonly Entry[]): void {
    let from = 0;
    for (const [at, { index }] of entries.entries()) {
      if (index % DIGEST_EVERY_ENTRIES !== 0 && at < entries.length - 1) continue;
      this.#applyBatch(entries.slice(from, at + 1));
      from = at + 1;
    }
  }

  #applyBatch(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#bytesSinceYield += entryBytes(entry);
      if (entry.kind !== 'command') continue;
      const requestId = this.#proposals.pendingRequestIdOf(entry.data);
      if (requestId !== null) this.#sessions.proposed(requestId, entry.index, entry.term);
    }
    const settled = this.#sessions.apply(entries);
    for (const { requestId, outcome } of settled) this.#proposals.onOutcome(requestId, outcome);
    this.#driver.onApplied(this.appliedIndex);
  }

  #takeSnapshot({
    index,
    term,
    configuration,
  }: Extract<StateMachineEffect, { type: 'takeSnapshot' }>): void {
    assert(
      index === this.appliedIndex,
      `a snapshot at ${index} is taken at that applied index, not at ${this.appliedIndex}`,
    );
    this.#driver.saveSnapshot({ index, term, configuration }, this.#sessions.encodeInParts());
  }
}
