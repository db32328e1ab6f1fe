/**
 * How starts that run at the same time count each other. An agent adds its own choices to what the
 * hosts report. It cannot know those of other agents, so the chosen host judges again, and reports
 * the VM as starting from then on. A rule across hosts needs one more survey after that: of two
 * starts that each report first and look second, at least one sees the other.
 */
import type { PlacementRule } from '../../ports/placement.ts';
import { DwcpError } from '../../util/errors.ts';
import { nameHash } from '../membership/name-hash.ts';
import type { Cluster, VmFacts } from '../placement/cluster.ts';
import { rankHostsForStart } from '../placement/verdicts.ts';
import type { HostKnowledge } from './procedure.ts';

/** The rules whose verdict depends on where other VMs are. */
const CONTESTED_RULES: readonly PlacementRule[] = ['room', 'cpu', 'apart', 'together', 'spread'];
/** Other hosts recognise the refusal by this text, so it must not change. */
const HOST_TAKEN_HINT = 'Other VMs were starting at the same time. Try again.';
const FIRST_BACKOFF_MS = 20;
const BACKOFF_MAX_MS = 400;

/** Adds the other VMs for which this agent has chosen a host that does not report them yet. */
export function withOwnChoices(vm: string, cluster: Cluster, knowledge: HostKnowledge): Cluster {
  const reported = new Set(cluster.hosts.flatMap(({ vms }) => vms.map(({ name }) => name)));
  const choices = knowledge
    .hostChoices()
    .filter(({ facts }) => facts.name !== vm && !reported.has(facts.name));
  const hosts = cluster.hosts.map((each) => {
    const chosen = choices.filter(({ host }) => host === each.name);
    const starting = chosen.map(({ facts }) => ({ ...facts, isStarting: true }));
    return { ...each, vms: [...each.vms, ...starting] };
  });
  return { ...cluster, hosts };
}

/** Leaves out the starts that may yet turn to another host. */
export function withoutUnregisteredStarts(cluster: Cluster, { log }: HostKnowledge): Cluster {
  return without(
    cluster,
    ({ name, isStarting }, host) => !!isStarting && log().get(name)?.owner !== host,
  );
}

/** Null if `host` can still take the VM, whether or not it reports that as starting already. */
export function contestedHostRefusal(
  vm: VmFacts,
  host: string,
  cluster: Cluster,
): DwcpError | null {
  const others = without(cluster, ({ name }) => name === vm.name);
  const refusal = rankHostsForStart(vm, others)
    .find((verdict) => verdict.host === host)
    ?.refusals.find(({ rule }) => CONTESTED_RULES.includes(rule));
  return refusal === undefined ? null : hostTakenError(vm.name, host, refusal.reason);
}

export function hostTakenError(vm: string, host: string, reason: string): DwcpError {
  const what = `"${vm}" cannot start on "${host}" after all: ${reason}`;
  return new DwcpError('ERR_DWCP_PLACEMENT', what, { hint: HOST_TAKEN_HINT });
}

/** If true, that host has not registered the VM, so its start may choose again. */
export function isHostTaken({ code, hint }: DwcpError): boolean {
  return code === 'ERR_DWCP_PLACEMENT' && hint === HOST_TAKEN_HINT;
}

/** It differs between VMs, so that two starts that both gave way do not meet again. */
export function backoffMs(vm: string, attempt: number): number {
  return 1 + (nameHash(vm, attempt) % Math.min(FIRST_BACKOFF_MS * 2 ** attempt, BACKOFF_MAX_MS));
}

function without(cluster: Cluster, isLeftOut: (vm: VmFacts, host: string) => boolean): Cluster {
  const hosts = cluster.hosts.map((host) => ({
    ...host,
    vms: host.vms.filter((vm) => !isLeftOut(vm, host.name)),
  }));
  return { ...cluster, hosts };
}
