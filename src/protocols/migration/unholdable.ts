/** The reasons why a migration cannot be held, although it could run at once. */
import { DwcpError } from '../../util/errors.ts';
import { countTransfers } from './transfers.ts';
import type { MigrationParameters } from './types.ts';

/** Other hosts, also older ones, recognize the refusal by this ending of its hint. */
const NEEDS_DIRECT_PATH_HINT =
  'Only the direct path (shared RAM) can be held. Remove that cause, or migrate without --hold and --cutover-at; with --shared-ram, the next migration can be held.';

const TOO_MANY_HELD_MIGRATIONS_HINT =
  'Cut over or cancel one of them, or migrate without --hold and --cutover-at.';
/** A link carries 64 transfers (`kSendersMax`). The rest are left to migrations that are not held. */
const HELD_TRANSFERS_PER_LINK_MAX = 40;

/**
 * The refusal to hold a migration that needs QEMU's stream. QEMU decides itself when to send and
 * when to finish, and its stream does not survive an agent restart.
 */
export function cannotHoldMigrationError(vm: string, reason: string, remedy?: string): DwcpError {
  const what = `the migration of "${vm}" cannot be held, because it needs QEMU's migration stream: ${reason}`;
  const hint =
    remedy === undefined ? NEEDS_DIRECT_PATH_HINT : `${remedy} ${NEEDS_DIRECT_PATH_HINT}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}

/** The most transfers that the source of a held migration keeps open. */
export function heldMigrationTransferCount(parameters: MigrationParameters): number {
  return parameters.isHeld === true ? countTransfers(parameters, 'source').sent : 0;
}

/** Refuses a hold that would crowd out other migrations. Earlier holds keep `transfersInUse` transfers to `to`. */
export function tooManyHeldMigrationsError(
  parameters: MigrationParameters,
  to: string,
  transfersInUse: number,
): DwcpError | null {
  const transfersNeeded = heldMigrationTransferCount(parameters);
  if (
    transfersNeeded === 0 ||
    transfersInUse === 0 ||
    transfersInUse + transfersNeeded <= HELD_TRANSFERS_PER_LINK_MAX
  )
    return null;
  const what = `the migration of "${parameters.guestName}" cannot be held: the link to ${to} has as many held migrations as it can carry`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: TOO_MANY_HELD_MIGRATIONS_HINT });
}

/** Tells these refusals from others with the same code, also after they have crossed a link. */
export function isCannotHoldMigrationError({ hint }: { readonly hint: string | null }): boolean {
  return [NEEDS_DIRECT_PATH_HINT, TOO_MANY_HELD_MIGRATIONS_HINT].some((knownHint) =>
    hint?.endsWith(knownHint),
  );
}
