import { diskTransferId } from '../migration/page-space.ts';
import type { MigrationParameters } from '../migration/types.ts';

/** The id for the pages that are sent separately from a stream. A migration's own id has 48 bits. */
export function pagesTransferId(transferId: number): number {
  return transferId + 2 ** 48;
}

/** Every transfer that may carry a migration's memory, devices or disks. */
export function transferIdsOf({ transferId, disks = [] }: MigrationParameters): readonly number[] {
  const diskIds = disks.map((_, index) => diskTransferId(transferId, index));
  return [transferId, pagesTransferId(transferId), ...diskIds];
}
