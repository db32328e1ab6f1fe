/**
 * `dwcp/crdt`: replicated data types for small state that stays writable without a quorum. The
 * embedder transports and stores the deltas.
 *
 *   const [here, there] = [createReplica(), createReplica()];
 *   there.merge(here.map('vm1').set('tags').add('web'));
 */
import { randomUUID } from 'node:crypto';
import { DotStore } from './protocols/crdt/dot-store.ts';
import { Replica } from './protocols/crdt/replica.ts';

export type { Delta, Json } from './protocols/crdt/delta.ts';
export type { Counter, List, OrSet, Register } from './protocols/crdt/fields.ts';
export type { OrMap, Replica } from './protocols/crdt/replica.ts';

/** The options of {@link createReplica}. */
export interface ReplicaOptions {
  /** The replica's id. It must be unique, even across restarts of a program. Default: random. */
  readonly id?: string;
  /**
   * The clock, in milliseconds, that orders concurrent writes to a register. Default: `Date.now`.
   */
  readonly nowMs?: () => number;
}

/**
 * Creates an empty replica. To continue after a restart, merge the stored `state()` into a new
 * replica.
 */
export function createReplica({
  id = randomUUID(),
  nowMs = Date.now,
}: ReplicaOptions = {}): Replica {
  return new Replica(new DotStore(String(id), nowMs), []);
}
