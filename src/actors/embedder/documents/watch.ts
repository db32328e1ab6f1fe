/** A watch delivers every change after some position, once and in order, or fails. */
import { Observable } from 'rxjs';
import { COLLECTION_LIMITS } from '../../../ports/ownership/collections.ts';
import type { Collections } from '../../../protocols/ownership/collections/collections.ts';
import type { KeyChange } from '../../../protocols/ownership/collections/history.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { DocumentChanges } from './changes.ts';
import { compactedError } from './errors.ts';

export interface WatchDependencies {
  readonly changes: DocumentChanges;
  readonly collections: () => Collections;
  /** Resolves once this host has applied everything that was committed before the call. */
  readonly catchUp: (signal: AbortSignal) => Promise<unknown>;
}

export function watchKeys(
  { changes, collections, catchUp }: WatchDependencies,
  keyPrefix: string,
  after: number | undefined,
): Observable<KeyChange> {
  return new Observable((subscriber) => {
    let position = 0;
    const deliver = (change: KeyChange): void => {
      if (change.key.startsWith(keyPrefix)) subscriber.next(change);
    };
    const begin = (): void => {
      const first =
        after === undefined
          ? asChanges(collections(), keyPrefix)
          : changes.history.after(after, keyPrefix);
      if (first === null) throw compactedError(after ?? 0);
      position = collections().lastRevision;
      // Notices of the changes up to `position` may still be on their way.
      const onChange = ({ at, ...change }: { at: number | null } & Omit<KeyChange, 'at'>): void => {
        if (at === null || at <= position) return;
        position = at;
        deliver({ ...change, at });
      };
      const onSkip = (to: number): void => {
        if (to > position) subscriber.error(compactedError(position));
      };
      subscriber.add(
        changes.changes$.subscribe({ next: onChange, complete: () => subscriber.complete() }),
      );
      subscriber.add(changes.skippedTo$.subscribe(onSkip));
      for (const change of first) deliver(change);
    };
    const waiting = new AbortController();
    // A position that this host has not reached may be one that it lags behind, or another cluster's.
    const isKnown = after !== undefined && after <= changes.history.position;
    (isKnown ? Promise.resolve() : catchUp(waiting.signal)).then(begin).catch((error: unknown) => {
      if (error instanceof DwcpError && error.code === 'ERR_DWCP_CLOSED') subscriber.complete();
      else subscriber.error(error);
    });
    return () => waiting.abort();
  });
}

/**
 * The current documents, oldest first, each at the position of its write. So a watch that resumes
 * after any of them gets the rest, and no older value of those that it has seen.
 */
function asChanges({ byKey, lastRevision }: Collections, keyPrefix: string): readonly KeyChange[] {
  const documents = [...byKey].filter(([key]) => key.startsWith(keyPrefix));
  let at = 0;
  return documents.map(([key, current], index) => {
    const next = documents[index + 1]?.[1];
    if (next === undefined) at = lastRevision;
    else if (next.revision !== current.revision) at = current.revision;
    // A transaction from before format 7 has no positions, so a resumed watch gets all of it again.
    else at = current.at ?? Math.max(at, current.revision - COLLECTION_LIMITS.writesPerBatch);
    return { key, current, at };
  });
}
