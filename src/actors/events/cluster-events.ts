/** This host's copy of the cluster's history, and its reports of what no other command records. */

import type { MigrationStatus } from '../../api.ts';
import type { ClusterEvent, EventNote, EventQuery } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { GroupMove } from '../../ports/placement.ts';
import { clusterMoves } from '../../protocols/events/moves.ts';
import type { MigrationFacts } from '../../protocols/placement/cluster.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { hideSecrets } from '../definitions/secrets.ts';
import type { Causes } from '../view/causes.ts';
import type { NodeView } from '../view/view.ts';
import { EventOutbox } from './outbox.ts';

interface EventsDependencies {
  readonly self: string;
  readonly applied: AppliedLog;
  readonly ownership: Pick<Ownership, 'propose'>;
  readonly view: NodeView;
  readonly wallMs: () => number;
  /** The reports that the agent before this one could not send. */
  readonly unsent: readonly EventNote[];
}

export class ClusterEvents {
  readonly causes: Causes;
  readonly outbox: EventOutbox;
  /** Has the history's actor look at this host before its next poll is due. */
  lookNow: () => void = () => {};
  isAgentStopping = false;
  readonly #dependencies: EventsDependencies;
  readonly #listeners = new Set<() => void>();

  constructor(dependencies: EventsDependencies) {
    const { self, applied, ownership, view, unsent } = dependencies;
    this.#dependencies = dependencies;
    this.causes = view.causes;
    const isKnownToLog = ({ kind = 'start' }: EventNote): boolean | null =>
      applied.hasCaughtUp ? applied.machine.format.eventKinds.includes(kind) : null;
    this.outbox = new EventOutbox(self, ownership, isKnownToLog, unsent);
    let announcedId = 0;
    applied.entryListeners.push(() => {
      if (announcedId === this.lastId) return;
      announcedId = this.lastId;
      for (const listener of this.#listeners) listener();
    });
    applied.caughtUpListeners.push(() => this.report({ kind: 'agentStart', host: self }));
    view.events$.subscribe((event) => {
      if (event.type === 'migration') this.#reportIfFailed(event.status);
    });
  }

  /** False until every host runs a release that keeps the history. */
  get isKept(): boolean {
    return this.#dependencies.applied.machine.format.hasEvents;
  }

  get lastId(): number {
    return this.#dependencies.applied.machine.events.lastId;
  }

  /** The events that this host has applied, oldest first. */
  list(query?: EventQuery): readonly ClusterEvent[] {
    return this.#dependencies.applied.machine.events.list(query);
  }

  /** The cluster's migrations, given those that their sources have `reported`. */
  moves(reported: readonly MigrationFacts[]): readonly GroupMove[] {
    return clusterMoves(this.list(), reported, this.#dependencies.wallMs());
  }

  /** Returns the function that removes the listener. It runs while the log is applied, so keep it short. */
  onAdded(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Records what no command does, at once or when this host has a quorum again. */
  report(note: EventNote): void {
    const detail = note.detail ? hideSecrets(note.detail) : null;
    this.outbox.add({ ...note, atMs: note.atMs || this.nowMs(), detail });
  }

  /** Lets the next agent tell a stop from a crash. */
  onAgentStopping(): void {
    this.isAgentStopping = true;
    this.lookNow();
  }

  nowMs(): number {
    return Math.max(0, Math.round(this.#dependencies.wallMs()));
  }

  /** A migration may end before the log has heard of it, as in the queue, or fail after its commit. */
  #reportIfFailed({ migrationId, side, phase, error, ...status }: MigrationStatus): void {
    if (side !== 'source' || (phase !== 'failed' && phase !== 'cancelled')) return;
    const { guest: vm, from, to: host, totalBytes: memoryBytes } = status;
    const recorded = this.list({ vm }).findLast((event) => event.migrationId === migrationId);
    if (recorded !== undefined && recorded.result !== 'done') return;
    const route = { vm, from, host, migrationId, memoryBytes };
    const detail = this.causes.detailOfEnd(migrationId, phase, error?.message ?? '');
    this.report({
      kind: 'migration',
      ...route,
      result: phase,
      detail,
      ...this.causes.ofMigration(migrationId),
    });
  }
}
