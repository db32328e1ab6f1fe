/**
 * The last check of a boot. A host may hang between choosing a VM's files and registering the VM, and meanwhile the VM may
 * run elsewhere, write to other files and stop again. Once the registration is applied, nobody else can run the VM.
 */
import type { VmSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shellWord } from '../../util/input/name.ts';
import type { BootAction, HostKnowledge } from './procedure.ts';

/** `spec` was made from what `known` says now. */
export function bootAction(vm: string, spec: VmSpec, known: HostKnowledge): BootAction {
  return { type: 'boot', spec, version: known.bootVersion(vm) };
}

/** Asked once this host has applied its registration. Null when the VM's process may start. */
export function refusalToOpen(
  vm: string,
  { version }: BootAction,
  known: HostKnowledge,
): DwcpError | null {
  if (known.bootVersion(vm) === version) return null;
  const what = `the definition or the disks of "${vm}" changed while "${known.self}" was starting it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Nothing was started. Try again: dwcp vm start ${shellWord(vm)}`,
  });
}
