/**
 * Cuts a held migration over and follows it through the node's events. Its `MigrationSession`
 * belongs to whoever started it, and is lost when the agent restarts.
 */
import { filter, firstValueFrom, map, ReplaySubject } from 'rxjs';
import type { DwcpNode, MigrationSession } from '../../api/node.ts';
import type { MigrationReceipt, MigrationStatus } from '../../api.ts';
import { DwcpError, type ErrorCode } from '../../util/errors.ts';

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
    .then(() => firstValueFrom(progress$.pipe(filter(isCutoverOver))))
    .then(receiptOrThrow)
    .finally(() => subscription.unsubscribe());
  return { progress$, done };
}

function isCutoverOver({ phase, hold, receipt }: MigrationStatus): boolean {
  const isHeldAgain = hold?.isCuttingOver === false && hold.problem !== null;
  return receipt !== null || phase === 'failed' || phase === 'cancelled' || isHeldAgain;
}

function receiptOrThrow({ receipt, error, hold, reason }: MigrationStatus): MigrationReceipt {
  if (receipt !== null) return receipt;
  const { code = 'ERR_DWCP_CANCELLED', message = reason, hint } = hold?.problem ?? error ?? {};
  throw new DwcpError(code as ErrorCode, message, hint ? { hint } : {});
}
