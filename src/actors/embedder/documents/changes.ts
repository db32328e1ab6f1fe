/** The changes that this host applies to the embedder's documents, across snapshots and eras. */
import { type Observable, Subject } from 'rxjs';
import type { DocumentVersion } from '../../../ports/ownership/collections.ts';
import type { ProtocolDependencies } from '../../protocols.ts';

export interface KeyChange {
  readonly key: string;
  /** Null if the document was deleted. */
  readonly current: DocumentVersion | null;
}

export function observeDocumentChanges(
  applied: ProtocolDependencies['applied'],
  stopped$: Observable<unknown>,
): Observable<KeyChange> {
  const changes$ = new Subject<KeyChange>();
  // The embedder's code must not run inside the state machine, so it is called from a microtask.
  const defer = (deliver: () => void): void => void Promise.resolve().then(deliver);
  const onChange = (key: string, current: DocumentVersion | null): void => {
    if (changes$.observed) defer(() => changes$.next({ key, current }));
  };
  let watchedCollections = applied.machine.collections;
  watchedCollections.onChange = onChange;
  // A new era, or a promotion to voter, replaces the state machine.
  applied.entryListeners.push(() => {
    const before = watchedCollections;
    watchedCollections = applied.machine.collections;
    if (watchedCollections === before) return;
    before.onChange = null;
    watchedCollections.onChange = onChange;
    watchedCollections.reportChangesSince(before.byKey);
  });
  stopped$.subscribe({ complete: () => defer(() => changes$.complete()) });
  return changes$;
}
