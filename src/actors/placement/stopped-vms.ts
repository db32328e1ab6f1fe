/** Reads the stopped VMs with local files from this host's copy of the log. */
import type { StoppedVms } from '../../protocols/placement/cluster.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { stoppedVmsTiedTo } from '../../protocols/vms/stopped/host.ts';

export function stoppedVmsOf(knowledge: () => HostKnowledge): StoppedVms {
  return {
    tiedTo: (host) => stoppedVmsTiedTo(host, knowledge()),
    find(vm) {
      const { log, needsOf } = knowledge();
      const needs = log().get(vm) === null ? needsOf(vm) : null;
      if (!needs?.ok || needs.value.diskHost === null) return null;
      return { host: needs.value.diskHost, machine: needs.value.facts.machine };
    },
  };
}
