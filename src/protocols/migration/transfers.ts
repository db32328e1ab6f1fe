/** How many of a link's transfers a migration keeps open, and whether the link has room for them. */
import type { MigrationParameters } from './types.ts';

/** A count for each direction of a link, as one of its two hosts sees it. */
export interface TransferCounts {
  readonly sent: number;
  readonly received: number;
}

/** A link carries 64 each way (`kSendersMax`). The rest are left to relays, streams and snapshots. */
const MIGRATION_TRANSFERS_MAX = 60;

/** The source sends pages, device state, each disk and their cue. Each disk's hashes come back. */
export function countTransfers(
  { disks = [] }: Pick<MigrationParameters, 'disks'>,
  side: 'source' | 'destination',
): TransferCounts {
  const [transfersToDestination, transfersToSource] = [
    disks.length === 0 ? 2 : 3 + disks.length,
    disks.length,
  ];
  return side === 'source'
    ? { sent: transfersToDestination, received: transfersToSource }
    : { sent: transfersToSource, received: transfersToDestination };
}

export function fitOnOneLink(transferCounts: readonly TransferCounts[]): boolean {
  const total = (direction: keyof TransferCounts): number =>
    transferCounts.reduce((sum, each) => sum + each[direction], 0);
  return Math.max(total('sent'), total('received')) <= MIGRATION_TRANSFERS_MAX;
}
