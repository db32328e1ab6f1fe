/**
 * Memory registered with a NIC. The source's NIC reads from it, and at the destination the peer
 * writes to it by its key.
 */
import type { VersionedMemory } from './memory.ts';

export interface RdmaRegion {
  readonly memory: VersionedMemory;
  /** The number of the session that registered the memory. */
  readonly session: number;
  isRegistered: boolean;
}
