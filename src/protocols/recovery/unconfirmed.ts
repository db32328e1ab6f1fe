/**
 * A definition that was restored from a backup, or that outlived a forced recovery, carries the mark
 * `unconfirmed`. Its VM starts nowhere until an operator has removed the mark.
 */

import { VM_DEFINITION_PREFIX } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { shell } from '../../util/shell.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';

export type UnconfirmedReason = 'restored' | 'recovered';

interface DefinitionWithUnconfirmedMark {
  readonly unconfirmed?: UnconfirmedReason;
  readonly spec?: { kind?: string; sharedDisks?: unknown[]; localDisks?: unknown[] };
}

/** Marks a definition after a recovery. Null if the VM has no writable disk that could have moved. */
export function markDefinitionUnconfirmed(text: string): string | null {
  const definition = readJson(text) as DefinitionWithUnconfirmedMark | null | undefined;
  const { kind = 'memory', sharedDisks, localDisks } = definition?.spec ?? {};
  const isDiskless = kind === 'qemu' && !sharedDisks?.length && !localDisks?.length;
  if (kind === 'memory' || isDiskless) return null;
  return JSON.stringify({ ...definition, unconfirmed: definition?.unconfirmed ?? 'recovered' });
}

/** Why the VM must not start yet, or null. */
export function unconfirmedStartError(vm: string, machine: OwnershipMachine): DwcpError | null {
  const text = machine.documents.byKey.get(VM_DEFINITION_PREFIX + vm)?.text ?? '';
  // Nearly every definition is spared the parsing.
  if (!text.includes('"unconfirmed"')) return null;
  const unconfirmedReason = (readJson(text) as DefinitionWithUnconfirmedMark | null | undefined)
    ?.unconfirmed;
  if (unconfirmedReason === undefined) return null;
  const why =
    unconfirmedReason === 'restored'
      ? 'was restored from a backup: it may still run elsewhere, and its disks may have moved since'
      : 'did not run on a surviving host when the cluster was recovered: its disks may have moved in a change that was lost';
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" ${why}`, {
    hint: `Make sure that it is off everywhere, and that "dwcp vm list --defined --json" names its newest disks. Then: ${shell`dwcp vm confirm ${vm} --is-off`}`,
  });
}
