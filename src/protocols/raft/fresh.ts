/** The initial state of a replica that has nothing on disk yet. */
import { EMPTY_CONFIGURATION, votersOnly } from './configuration/configuration.ts';
import type { Configuration, ReplicaId } from './data.ts';
import type { Restored } from './types.ts';

/** The state of an initial voter. All initial voters start with the same configuration. */
export function founder(voters: Iterable<ReplicaId>): Restored {
  return emptyRestoredState(votersOnly(voters));
}

/** A joining replica knows no member, and waits to be contacted by a leader. */
export function joiner(): Restored {
  return emptyRestoredState(EMPTY_CONFIGURATION);
}

function emptyRestoredState(configuration: Configuration): Restored {
  return {
    hardState: { term: 0, vote: null, commit: 0 },
    snapshot: { index: 0, term: 0, configuration, sizeBytes: 0, digest: '' },
    entries: [],
    compacted: null,
    appliedIndex: 0,
    partialSnapshot: null,
    damagedIndex: null,
    voteDamaged: false,
  };
}
