/**
 * Appends the leader's own entries to its log and its disk. A configuration takes effect at once.
 */
import { membersOf } from '../configuration/configuration.ts';
import type { Configuration, Entry, LogIndex, Term } from '../data.ts';
import { entryBytes } from '../entry-size.ts';
import { discardUnusedSnapshots } from '../snapshots/pins.ts';
import type { ReplicaState } from '../state.ts';
import { FollowerProgress } from './progress.ts';

export type NewEntry =
  | { readonly kind: 'noop' }
  | { readonly kind: 'command'; readonly data: Uint8Array }
  | { readonly kind: 'configuration'; readonly configuration: Configuration };

export function appendAsLeader(state: ReplicaState, content: NewEntry): Entry {
  const entry = entryOf(content, state.log.lastIndex + 1, state.term);
  state.append([entry]);
  if (entry.kind === 'command') state.uncommittedBytes += entryBytes(entry);
  if (entry.kind === 'configuration') syncPeersWithConfiguration(state);
  return entry;
}

function entryOf(content: NewEntry, index: LogIndex, term: Term): Entry {
  switch (content.kind) {
    case 'noop':
      return { kind: 'noop', index, term };
    case 'command':
      return { kind: 'command', index, term, data: content.data };
    case 'configuration':
      return { kind: 'configuration', index, term, configuration: content.configuration };
  }
}

/**
 * Keeps one `FollowerProgress` per other member of the configuration. A removed member gets no more
 * messages.
 */
export function syncPeersWithConfiguration(state: ReplicaState): void {
  const members = membersOf(state.configuration).filter((id) => id !== state.id);
  for (const id of members) {
    if (state.peers.has(id)) continue;
    const next = state.log.lastIndex;
    state.peers.set(id, new FollowerProgress(id, Math.max(next, 1), state.limits, state.nowUs));
  }
  for (const id of [...state.peers.keys()]) {
    if (!members.includes(id)) state.peers.delete(id);
  }
  discardUnusedSnapshots(state);
}
