/** The changes that this host applies to the embedder's documents, across snapshots and eras. */
import { type Observable, Subject } from 'rxjs';
import type { DocumentVersion } from '../../../ports/ownership/collections.ts';
import { ChangeHistory, type KeyChange } from '../../../protocols/ownership/collections/history.ts';
import type { ProtocolDependencies } from '../../protocols.ts';

/** Without `at`, it is the net effect of changes that this host did not see one by one. */
export type AppliedChange = Omit<KeyChange, 'at'> & { readonly at: number | null };

export class DocumentChanges {
  readonly history: ChangeHistory;
  readonly changes$ = new Subject<AppliedChange>();
  /** The position that this host has reached by skipping changes, as with a snapshot. */
  readonly skippedTo$ = new Subject<number>();

  constructor(applied: ProtocolDependencies['applied'], stopped$: Observable<unknown>) {
    let watched = applied.machine.collections;
    this.history = new ChangeHistory(watched.lastRevision);
    const onChange = (key: string, current: DocumentVersion | null, at: number | null): void => {
      if (at !== null) {
        const isFirst = this.history.position === 0 && at - 1 === watched.origin;
        if (isFirst) this.history.beginAt(at - 1);
        else this.#reach(at - 1);
        this.history.add({ key, current, at });
      }
      if (this.changes$.observed) defer(() => this.changes$.next({ key, current, at }));
    };
    watched.onChange = onChange;
    applied.entryListeners.push(() => {
      const before = watched;
      watched = applied.machine.collections;
      // A new era, or a promotion to voter, replaces the state machine.
      if (watched !== before) {
        before.onChange = null;
        watched.onChange = onChange;
        watched.reportChangesSince(before.byKey);
      }
      this.#reach(watched.lastRevision);
    });
    stopped$.subscribe({ complete: () => defer(() => this.changes$.complete()) });
  }

  #reach(position: number): void {
    if (position === this.history.position) return;
    this.history.skipTo(position);
    defer(() => this.skippedTo$.next(position));
  }
}

/** The embedder's code must not run inside the state machine, so it is called from a microtask. */
function defer(deliver: () => void): void {
  void Promise.resolve().then(deliver);
}
