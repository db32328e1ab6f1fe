/** What the operator checks once the cluster has recovered. Each check returns its problems. */
import type { VmSurvival } from '../../../src/ports/vms.ts';

/** `qemuHosts` names a host once for each QEMU of the VM that runs there. */
export function qemuProblems(vm: string, qemuHosts: readonly string[]): readonly string[] {
  return qemuHosts.length === 1 ? [] : [`${vm} has QEMUs on [${qemuHosts}]`];
}

/** `runsOn` is where the guest counts, and `listed` is the cluster's list of VMs. */
export function ownerProblems(
  vm: string,
  runsOn: string,
  listed: readonly { readonly name: string; readonly host: string | null }[],
): readonly string[] {
  const owner = listed.find(({ name }) => name === vm)?.host ?? 'no host';
  return owner === runsOn ? [] : [`${vm} runs on ${runsOn}, but ${owner} owns it`];
}

/** A protected VM fails over only while its host's lease covers it. */
export function leaseProblems(
  vm: string,
  listed: readonly {
    readonly name: string;
    readonly survival?: Pick<VmSurvival, 'by' | 'obstacle'>;
  }[],
): readonly string[] {
  const survival = listed.find(({ name }) => name === vm)?.survival;
  return survival?.by === 'lease' ? [] : [`no lease covers ${vm}: ${survival?.obstacle}`];
}
