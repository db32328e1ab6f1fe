/**
 * How much the documents in the log may take together. They are limited because every host holds
 * them in memory, and every snapshot contains them all.
 *
 * The log enforces one limit. A host proposes a change only up to the share of its purpose, so that
 * a cluster which takes no more VMs still has room to keep its VMs running.
 */
import type { EngineName } from '../../ports/ownership/types.ts';

const MIB = 2 ** 20;

/** The log's limit before data format 4, in characters. */
export const FORMAT_3_QUOTA_CHARS: number = 8 * MIB;
/** The log's limit from data format 4 on. */
export const TOTAL_DOCUMENT_BYTES_MAX: number = 96 * MIB;

/**
 * `operator` is a definition or a rule. `upkeep` is what hosts record about existing VMs, as after
 * a migration or a failover, and the steps of a roll-out.
 */
export type QuotaPurpose = 'operator' | 'upkeep' | 'restore' | 'drain';

const QUOTA_BYTES_BY_PURPOSE: Readonly<Record<QuotaPurpose, number>> = {
  operator: 64 * MIB,
  upkeep: 80 * MIB,
  // Above all that a backup can hold, because a restore adds a mark to each definition.
  restore: 88 * MIB,
  drain: TOTAL_DOCUMENT_BYTES_MAX,
};
/** PBFT hashes and stores the whole state at each checkpoint. */
const PBFT_OPERATOR_QUOTA_BYTES = 8 * MIB;
/** The most with which a cluster may switch to PBFT. It leaves room for what hosts have recorded. */
export const PBFT_SWITCH_DOCUMENT_BYTES_MAX: number = 2 * PBFT_OPERATOR_QUOTA_BYTES;

/** The size of all documents up to which a host proposes a change that adds to it. */
export function quotaBytes(purpose: QuotaPurpose, engine: EngineName): number {
  return purpose === 'operator' && engine === 'pbft'
    ? PBFT_OPERATOR_QUOTA_BYTES
    : QUOTA_BYTES_BY_PURPOSE[purpose];
}
