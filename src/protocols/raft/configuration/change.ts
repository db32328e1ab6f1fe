/**
 * Computes the next configuration, or the reason for rejecting a change. The quorums of consecutive
 * configurations must intersect, so a simple change may add or remove one voter, and anything else
 * needs joint consensus (Raft thesis, sections 4.1 and 4.3).
 */

import type { Configuration, ReplicaId } from '../data.ts';
import type {
  ConfigurationChange,
  ConfigurationMode,
  ConfigurationRejectionCode,
} from '../types.ts';
import { isJoint } from './configuration.ts';

/** The new configuration, or why the change is invalid. */
export type ChangeResult =
  | { readonly ok: true; readonly configuration: Configuration }
  | { readonly ok: false; readonly code: ConfigurationRejectionCode };

interface ConfigurationDraft {
  readonly voters: Set<ReplicaId>;
  readonly votersOutgoing: Set<ReplicaId>;
  readonly learners: Set<ReplicaId>;
  readonly learnersNext: Set<ReplicaId>;
}

/** Applies the changes in order. A change with id 0 has been cancelled and is skipped. */
export function changeConfiguration(
  configuration: Configuration,
  mode: ConfigurationMode,
  changes: readonly ConfigurationChange[],
  options: { readonly autoLeave: boolean },
): ChangeResult {
  if (changes.some(({ id }) => !Number.isSafeInteger(id) || id < 0)) return refused('badId');
  const draft = draftOf(configuration);
  switch (mode) {
    case 'leaveJoint':
      if (!isJoint(configuration)) return refused('notJoint');
      if (changes.length > 0) return refused('changesOnLeave');
      for (const id of draft.learnersNext) draft.learners.add(id);
      draft.learnersNext.clear();
      draft.votersOutgoing.clear();
      return accepted(draft, false);
    case 'enterJoint':
      if (isJoint(configuration)) return refused('alreadyJoint');
      if (configuration.voters.size === 0) return refused('noVoters');
      for (const id of configuration.voters) draft.votersOutgoing.add(id);
      applyChanges(draft, changes);
      return draft.voters.size === 0 ? refused('noVoters') : accepted(draft, options.autoLeave);
    case 'simple':
      if (isJoint(configuration)) return refused('alreadyJoint');
      applyChanges(draft, changes);
      if (draft.voters.size === 0) return refused('noVoters');
      if (countDifferences(configuration.voters, draft.voters) > 1) return refused('notSimple');
      return accepted(draft, false);
  }
}

function applyChanges(draft: ConfigurationDraft, changes: readonly ConfigurationChange[]): void {
  for (const { op, id } of changes) {
    if (id === 0) continue;
    switch (op) {
      case 'addVoter':
        removeReplica(draft, id);
        draft.voters.add(id);
        break;
      case 'addLearner':
        removeReplica(draft, id);
        // A replica is never voter and learner at once. An outgoing voter becomes a learner only
        // when the joint configuration ends.
        (draft.votersOutgoing.has(id) ? draft.learnersNext : draft.learners).add(id);
        break;
      case 'remove':
        removeReplica(draft, id);
        break;
      case 'update':
        break;
    }
  }
}

function removeReplica(draft: ConfigurationDraft, id: ReplicaId): void {
  draft.voters.delete(id);
  draft.learners.delete(id);
  draft.learnersNext.delete(id);
}

function countDifferences(a: ReadonlySet<ReplicaId>, b: ReadonlySet<ReplicaId>): number {
  let count = 0;
  for (const id of a) if (!b.has(id)) count += 1;
  for (const id of b) if (!a.has(id)) count += 1;
  return count;
}

function draftOf(configuration: Configuration): ConfigurationDraft {
  return {
    voters: new Set(configuration.voters),
    votersOutgoing: new Set(configuration.votersOutgoing),
    learners: new Set(configuration.learners),
    learnersNext: new Set(configuration.learnersNext),
  };
}

/** Sorts the sets by id, so that encodings and digests don't depend on the order of joining. */
function accepted(draft: ConfigurationDraft, autoLeave: boolean): ChangeResult {
  const sortedIds = (ids: Set<ReplicaId>) => new Set([...ids].sort((a, b) => a - b));
  const configuration = {
    voters: sortedIds(draft.voters),
    votersOutgoing: sortedIds(draft.votersOutgoing),
    learners: sortedIds(draft.learners),
    learnersNext: sortedIds(draft.learnersNext),
    autoLeave,
  };
  return { ok: true, configuration };
}

function refused(code: ConfigurationRejectionCode): ChangeResult {
  return { ok: false, code };
}
