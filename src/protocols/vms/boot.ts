/**
 * The last check before a VM boots. A host may stall between choosing the VM's files and
 * registering the VM, and meanwhile the VM may run elsewhere, write to other files and stop again.
 * Once the registration is applied, no other host can run the VM.
 */

import type { StoredSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import { diskConflictRefusal } from './disk-writers.ts';
import { hostDrainedError, hostShuttingDownError } from './errors.ts';
import type { BootAction, HostKnowledge } from './procedure.ts';
import { isRestartWanted, lastRunEnd } from './restart/wanted.ts';

/**
 * The action that boots the VM from `spec`. It notes the current version of the VM's definition and
 * disks, so that a later change can be detected; `spec` must have been made from that version.
 */
export function bootAction(vm: string, spec: StoredSpec, knowledge: HostKnowledge): BootAction {
  return { type: 'boot', spec, version: knowledge.bootVersion(vm) };
}

/** Why this host takes no VM now, or null if it does. */
export function hostUnavailableRefusal({
  self,
  isDrained,
  isShuttingDown,
}: HostKnowledge): DwcpError | null {
  if (isShuttingDown()) return hostShuttingDownError(self);
  return isDrained(self) ? hostDrainedError(self) : null;
}

/**
 * Returns an error if something that the boot was planned on has changed since, or null if the
 * VM's process may start. Call it after this host is registered as the VM's owner.
 */
export function refusalToStartProcess(
  vm: string,
  action: BootAction,
  knowledge: HostKnowledge,
): DwcpError | null {
  const { spec, version } = action;
  const refusal = overruledStartRefusal(vm, action, knowledge);
  if (refusal !== null) return refusal;
  if (knowledge.bootVersion(vm) === version) return diskConflictRefusal(vm, spec, knowledge);
  const what = `the definition or the disks of "${vm}" changed while "${knowledge.self}" was starting it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Nothing was started. Try again: dwcp vm start ${shellQuote(vm)}`,
  });
}

/** Null unless a stop, a drain or the host's shutdown has come since the start began. */
export function overruledStartRefusal(
  vm: string,
  { isRestart, yieldsToStop }: Pick<BootAction, 'isRestart' | 'yieldsToStop'>,
  knowledge: HostKnowledge,
): DwcpError | null {
  // A failover that has claimed its VM goes on, because nobody would start that VM otherwise.
  const isClaimed = knowledge.log().get(vm)?.by.type === 'claimed';
  const hostRefusal = hostUnavailableRefusal(knowledge);
  if (hostRefusal !== null && !isClaimed) return hostRefusal;
  if (isRestart && !isRestartWanted(vm, knowledge)) return restartNoLongerWantedError(vm);
  return yieldsToStop ? stoppedRefusal(vm, knowledge) : null;
}

/** For a start that began before the VM was stopped. Null if no stop has come. */
export function stoppedRefusal(vm: string, knowledge: HostKnowledge): DwcpError | null {
  if (lastRunEnd(vm, knowledge)?.ending !== 'stopped') return null;
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" was stopped while it was starting`, {
    hint: `Nothing was started. If it should run: dwcp vm start ${shellQuote(vm)}`,
  });
}

export function restartNoLongerWantedError(vm: string): DwcpError {
  const what = `"${vm}" was stopped or started elsewhere during its restart`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'See where the VM is with: dwcp vm list --all',
  });
}
