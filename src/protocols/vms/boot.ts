/**
 * The last check before a VM boots. A host may stall between choosing the VM's files and
 * registering the VM, and meanwhile the VM may run elsewhere, write to other files and stop again.
 * Once the registration is applied, no other host can run the VM.
 */
import type { StoredSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import type { BootAction, HostKnowledge } from './procedure.ts';

/**
 * The action that boots the VM from `spec`. It notes the current version of the VM's definition and
 * disks, so that a later change can be detected; `spec` must have been made from that version.
 */
export function bootAction(vm: string, spec: StoredSpec, known: HostKnowledge): BootAction {
  return { type: 'boot', spec, version: known.bootVersion(vm) };
}

/**
 * Returns an error if the VM's definition or disks changed since the boot was planned, or null if
 * its process may start. Call it after this host is registered as the VM's owner.
 */
export function refusalToOpen(
  vm: string,
  { version }: BootAction,
  known: HostKnowledge,
): DwcpError | null {
  if (known.bootVersion(vm) === version) return null;
  const what = `the definition or the disks of "${vm}" changed while "${known.self}" was starting it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Nothing was started. Try again: dwcp vm start ${shellQuote(vm)}`,
  });
}
