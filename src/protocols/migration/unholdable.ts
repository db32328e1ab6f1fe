import { DwcpError } from '../../util/errors.ts';

const HINT =
  'Only the direct path (shared RAM) can be held. Remove that cause, or migrate without --hold and --cutover-at; with --shared-ram, the next migration can be held.';

/**
 * The refusal to hold a migration that needs QEMU's stream. QEMU decides itself when to send and
 * when to finish, and its stream does not survive an agent restart.
 */
export function unholdable(vm: string, reason: string): DwcpError {
  const what = `the migration of "${vm}" cannot be held, because it needs QEMU's migration stream: ${reason}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: HINT });
}

/** Tells this refusal from others with the same code, also after it has crossed a link. */
export function isUnholdable({ hint }: { readonly hint: string | null }): boolean {
  return hint?.endsWith(HINT) === true;
}
