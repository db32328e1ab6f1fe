/**
 * Cuts a held migration over and follows it through the node's events. Its `MigrationSession`
 * belongs to whoever started it, and is lost when the agent restarts.
 */

import { filter, firstValueFrom, map, ReplaySubject } from 'rxjs';
import { errorOf } from '../../actors/view/view.ts';
import { reportOfStatus } from '../../actors/vms/migration-calls.ts';
import type { DwcpNode, MigrationSession } from '../../api/node.ts';
import type { MigrationReceipt, MigrationStatus } from '../../api.ts';

export type FollowedMigration = Pick<MigrationSession, 'progress$' | 'done'>;

/** `done` also rejects if the migration is held again. */
export function followCutover(node: DwcpNode, migrationId: string): FollowedMigration {
  const progress$ = new ReplaySubject<MigrationStatus>(1);
  const subscription = node.events$
    .pipe(
      filter((event) => event.type === 'migration'),
      map(({ status }) => status),
      filter((status) => status.migrationId === migrationId),
    )
    .subscribe(progress$);
  const done = node
    .cutover(migrationId)
    .then(() => firstValueFrom(progress$.pipe(map(receiptOrThrow), filter(Boolean))))
    .finally(() => subscription.unsubscribe());
  return { progress$, done };
}

function receiptOrThrow(status: MigrationStatus): MigrationReceipt | null {
  const { receipt, error } = reportOfStatus(status, true);
  if (error !== null) throw errorOf(error);
  return receipt;
}
