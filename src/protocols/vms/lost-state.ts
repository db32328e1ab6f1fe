/** A VM's TPM state, UEFI variables and saved memory cannot be recreated. Only an operator gives them up. */
import type { Guarded } from '../../ports/lease.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';

/** What an operator allows for one start, and for how long. */
export interface BootConsent extends Guarded {
  readonly stateIsLost?: boolean | undefined;
}

/** State that is there is used either way. */
export function withConsent(spec: StoredSpec, { stateIsLost }: BootConsent): StoredSpec {
  if (!stateIsLost) return spec;
  if (spec.kind === 'libvirt') return { ...spec, firmwareState: [], isSaved: false };
  return spec.kind === 'qemu' ? { ...spec, mayCreateTpm: true } : spec;
}

export function missingStateError(vm: string, what: string, otherRemedy?: string): DwcpError {
  const start = shell`dwcp vm start ${vm} --state-is-lost`;
  const remedies = [
    'Mount its storage, or start the VM on a host that has it.',
    otherRemedy ?? [],
    `To boot without it: ${start}`,
  ];
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint: remedies.flat().join(' ') });
}
