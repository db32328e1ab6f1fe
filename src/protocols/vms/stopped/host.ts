/** Where a stopped VM is. It has no owner, so its definition and its history tell. */

import { VM_DEFINITION_PREFIX } from '../../../ports/ownership/types.ts';
import { isDeletedDomain } from '../domains/mirror.ts';
import type { HostKnowledge } from '../procedure.ts';

type Knowledge = Pick<HostKnowledge, 'log' | 'needsOf'>;

/** The host that has the VM's local files, or else its last host. Null if it has never had one. */
export function hostOfStoppedVm(vm: string, { log, needsOf }: Knowledge): string | null {
  const needs = needsOf(vm);
  if (!needs.ok) return null;
  return needs.value.diskHost ?? needs.value.home ?? log().histories.get(vm)?.lastOwner ?? null;
}

/** The stopped VMs that can start only on `host`, until they migrate. */
export function stoppedVmsTiedTo(host: string, knowledge: HostKnowledge): readonly string[] {
  const { log, needsOf } = knowledge;
  return [...log().documents.byKey.keys()]
    .filter((key) => key.startsWith(VM_DEFINITION_PREFIX))
    .map((key) => key.slice(VM_DEFINITION_PREFIX.length))
    .filter((vm) => {
      const needs = log().get(vm) === null ? needsOf(vm) : null;
      return needs?.ok === true && needs.value.diskHost === host && !isDeletedDomain(vm, knowledge);
    });
}
