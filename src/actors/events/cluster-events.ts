/** This host's copy of the cluster's history, and its reports of what no other command records. */

import type { MigrationStatus } from '../../api.ts';
import type { ClusterEvent, EventNote, EventQuery } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { GroupMove } from '../../ports/placement.ts';
import { clusterMoves } from '../../protocols/events/moves.ts';
import type { MigrationFacts } from '../../protocols/placement/cluster.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import type { Causes } from '../view/causes.ts';
import type { NodeView } from '../view/view.ts';

interface EventsDependencies {
  readonly self: string;
  readonly applied: AppliedLog;
  readonly ownership: Pick<Ownership, 'propose'>;
  readonly view: NodeView;
  readonly wallMs: () => number;
}

/** Reports that wait for a quorum must not fill the queue that a VM's commands need. */
const PENDING_REPORTS_MAX = 64;

export class ClusterEvents {
  readonly causes: Causes;
  readonly #dependencies: EventsDependencies;
  readonly #listeners = new Set<() => void>();
  #pendingReportCount = 0;

  constructor(dependencies: EventsDependencies) {
    const { self, applied, view } = dependencies;
    this.#dependencies = dependencies;
    this.causes = view.causes;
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

  /** Records a failure, or an act outside the log. Unlike other events, it is lost if this agent dies. */
  report(note: EventNote): void {
    const { self: host, ownership } = this.#dependencies;
    if (!this.isKept || this.#pendingReportCount >= PENDING_REPORTS_MAX) return;
    this.#pendingReportCount += 1;
    ownership.propose([{ type: 'report', host, event: note }], null, () => {
      this.#pendingReportCount -= 1;
    });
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
