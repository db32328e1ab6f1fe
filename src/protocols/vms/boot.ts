/**
 * The last check before a VM boots. A host may stall between choosing the VM's files and
 * registering the VM, and meanwhile the VM may run elsewhere, write to other files and stop again.
 * Once the registration is applied, no other host can run the VM.
 */
import type { VmSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import type { BootAction, HostKnowledge } from './procedure.ts';

/** `spec` must have been derived from the current state of `known`. */
export function bootAction(vm: string, spec: VmSpec, known: HostKnowledge): BootAction {
  return { type: 'boot', spec, version: known.bootVersion(vm) };
}

/**
 * Call after this host has applied its registration. Returns null if the VM's process may start.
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
