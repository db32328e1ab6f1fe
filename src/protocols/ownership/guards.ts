/** Any command may carry a lease in `ifHeld`. It is refused once the log has ended that term. */

import type { Lease } from '../../ports/lease.ts';
import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import type { ReplicatedState } from './state.ts';

export function isRefusedByGuard(command: OwnershipCommand, state: ReplicatedState): boolean {
  const lease = command.type === 'commit' ? guardOfCommit(command, state) : command.ifHeld;
  return lease !== undefined && !state.leases.isHeld(lease) && !isRepetition(command, state);
}

/** The log keeps a migration's lease, so that it outlasts the restart of either agent. */
function guardOfCommit(
  { vm, migrationId, ifHeld }: OwnershipCommand & { readonly type: 'commit' },
  state: ReplicatedState,
): Lease | undefined {
  const migration = state.get(vm)?.migration;
  return (
    ifHeld ?? (migration && migration.migrationId === migrationId ? migration.ifHeld : undefined)
  );
}

/** A command that took effect during its term must not be reported as refused when it is retried. */
function isRepetition(command: OwnershipCommand, state: ReplicatedState): boolean {
  switch (command.type) {
    case 'prepare':
      return state.get(command.vm)?.migration?.migrationId === command.migrationId;
    case 'put': {
      const { text = null, revision = 0 } = state.documents.byKey.get(command.key) ?? {};
      return text === command.text && revision !== command.revision;
    }
    case 'ended': {
      const end = state.wantedVmStates.runEndByVm.get(command.vm);
      return end?.epoch === command.epoch && end.ending === command.ending;
    }
    default:
      return false;
  }
}

/** Why `state` would refuse a command with this lease, or null. `what` is such as `stop "web"`. */
export function guardRefusal(what: string, lease: Lease, state: ReplicatedState): DwcpError | null {
  if (state.format.hasGuards)
    return state.leases.isHeld(lease) ? null : leaseLostError(what, lease);
  const hosts = state.upgrade.hostsBlockingUpgrade().join(', ') || 'every host';
  const why = `ifHeld guards no VM until dwcp 0.4.0 or later has run on ${hosts}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot ${what}: ${why}`, {
    hint: 'Upgrade the agents there, or remove a dead host with: dwcp group remove',
  });
}

export function leaseLostError(what: string, { name, token }: Lease): DwcpError {
  const why = `the lease "${name}" with token ${token} is lost`;
  return new DwcpError('ERR_DWCP_LEASE_LOST', `cannot ${what}: ${why}`, {
    hint: 'Do not repeat the call. Leave the work to the next holder.',
  });
}
