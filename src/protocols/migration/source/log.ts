/** The source's commands for the replicated log, and the errors for their refusals. */

import type { OwnershipAnswer, OwnershipCommand } from '../../../ports/ownership/types.ts';
import { DwcpError, type ErrorCode } from '../../../util/errors.ts';
import { leaseLostError } from '../../ownership/guards.ts';
import { isLive } from '../types.ts';
import type { SourceState } from './state.ts';

export function buildPrepareCommand(state: SourceState): OwnershipCommand {
  const { parameters, self, to, asked } = state.options;
  const { guestName: vm, epoch, migrationId, memoryBytes } = parameters;
  const event = isLive(parameters) ? { memoryBytes } : { detail: 'while stopped' };
  const prepare = {
    type: 'prepare',
    vm,
    epoch: epoch - 1,
    migrationId,
    from: self,
    to,
    event,
    ...(asked?.ifHeld && { ifHeld: asked.ifHeld }),
  } as const;
  // Hosts on the older log format cannot decode `copiesDisks`, so set it only if the cluster has
  // upgraded. `state.history` is null until that upgrade.
  const shouldFlagDiskCopy = (parameters.disks ?? []).length > 0 && state.vmHistory !== null;
  return shouldFlagDiskCopy ? { ...prepare, copiesDisks: true } : prepare;
}

export function buildAbortCommand(
  state: SourceState,
  { code, message }: DwcpError,
): OwnershipCommand {
  const { parameters, self } = state.options;
  const { guestName: vm, epoch, migrationId } = parameters;
  const reason = message.slice(0, REASON_LENGTH_MAX);
  return {
    type: 'abort',
    vm,
    epoch: epoch - 1,
    migrationId,
    host: self,
    reason,
    ...ABORT_NOTES[code],
  };
}

const ABORT_NOTES: Partial<Record<ErrorCode, Pick<OwnershipCommand, 'event'>>> = {
  ERR_DWCP_CANCELLED: { event: { result: 'cancelled' } },
  // A busy destination is asked again.
  ERR_DWCP_LIMIT: { event: { isSilent: true } },
};

/** Reasons are short, because every replica keeps them until its log is compacted. */
const REASON_LENGTH_MAX = 200;

export function prepareRefusedError(
  state: SourceState,
  { code, vm }: OwnershipAnswer & { ok: false },
): DwcpError {
  const { guestName } = state.options.parameters;
  const lease = state.options.asked?.ifHeld;
  if (code === 'leaseLost' && lease) return leaseLostError(`migrate "${guestName}"`, lease);
  if (code === 'migrationPrepared') {
    const otherMigrationId = vm?.migration?.migrationId ?? 'another migration';
    return new DwcpError(
      'ERR_DWCP_GUEST_STATE',
      `a second migration cannot start while "${guestName}" is in migration ${otherMigrationId}`,
      {
        hint: 'That migration has neither finished nor been aborted. Wait for it or cancel it. See: dwcp status',
      },
    );
  }
  if (code === 'sameHost') {
    return new DwcpError('ERR_DWCP_USAGE', `"${guestName}" is on this host already`, {
      hint: 'Choose another host as the destination.',
    });
  }
  const owner = vm === null ? 'nobody' : `"${vm.owner}"`;
  const what = `the cluster refused to prepare the migration (reason code: ${code}); according to the cluster's record of which host may run each VM, ${owner} owns "${guestName}"`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See who owns it with: dwcp vm list --all',
  });
}
