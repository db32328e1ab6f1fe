/** The changes that this host applies to the embedder's documents, across snapshots and eras. */
import { type Observable, Subject } from 'rxjs';
import type { Revision } from '../../../ports/ownership/collections.ts';
import type { ProtocolDependencies } from '../../protocols.ts';

export interface KeyChange {
  readonly key: string;
  /** Null if the document was deleted. */
  readonly now: Revision | null;
}

export function changesOf(
  applied: ProtocolDependencies['applied'],
  stopped$: Observable<unknown>,
): Observable<KeyChange> {
  const changes$ = new Subject<KeyChange>();
  // The embedder's code must not run inside the state machine, so it is called from a microtask.
  const defer = (deliver: () => void): void => void Promise.resolve().then(deliver);
  const onChange = (key: string, now: Revision | null): void => {
    if (changes$.observed) defer(() => changes$.next({ key, now }));
  };
  let watched = applied.machine.collections;
  watched.onChange = onChange;
  // A new era, or a promotion to voter, replaces the state machine.
  applied.entryListeners.push(() => {
    const before = watched;
    watched = applied.machine.collections;
    if (watched === before) return;
    before.onChange = null;
    watched.onChange = onChange;
    watched.reportChangesSince(before.byKey);
  });
  stopped$.subscribe({ complete: () => defer(() => changes$.complete()) });
  return changes$;
}
