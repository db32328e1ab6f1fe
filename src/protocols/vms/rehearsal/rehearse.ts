/**
 * A rehearsal is a failover up to the point at which a host would take the VM over: the same search,
 * with the same questions to the same hosts. It changes nothing.
 */

import { type DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import type { Steps } from '../../../util/steps.ts';
import type { Cluster, HostFacts } from '../../placement/cluster.ts';
import type { HostSearch } from '../admission.ts';
import { failoverRefusal, failoverSearch } from '../failover.ts';
import type { AdmitAnswer, HostKnowledge } from '../procedure.ts';
import { isStopping } from '../restart/wanted.ts';
import { inOrderOfUrgency } from '../urgency.ts';

/** Asks a host whether it could boot the VM. */
export type AskToAdmit = (vm: string, host: string) => Steps<AdmitAnswer>;

/** For each VM, why no host would run it, or null if one would. */
export type Verdicts = ReadonlyMap<string, DwcpError | null>;

/** The VMs that would have to start elsewhere if these hosts died, in the order of a failover. */
export function vmsToFailOver(hosts: readonly string[], knowledge: HostKnowledge): string[] {
  const vms = knowledge
    .log()
    .list()
    .flatMap(({ vm, owner }) => (hosts.includes(owner) ? vm : []))
    .filter((vm) => knowledge.canFailOver(vm) && !isStopping(vm, knowledge));
  return inOrderOfUrgency(vms, knowledge);
}

/** Places the VMs one after another, so that each counts those before it. */
export function* rehearseFailover(
  vms: readonly string[],
  surveyed: Cluster,
  knowledge: HostKnowledge,
  ask: AskToAdmit,
): Steps<Verdicts> {
  const verdicts = new Map<string, DwcpError | null>();
  let cluster = withoutOwnersOf(vms, surveyed, knowledge);
  for (const vm of vms) {
    const refusal = failoverRefusal(vm, knowledge);
    const search = refusal === null ? failoverSearch(vm, cluster, knowledge) : failed(refusal);
    const host = search.ok ? yield* findHost(search.value, ask) : search;
    if (search.ok && host.ok) cluster = search.value.clusterWithVmOn(host.value);
    verdicts.set(vm, host.ok ? null : host.error);
  }
  return verdicts;
}

export function* findHost(search: HostSearch, ask: AskToAdmit): Steps<Outcome<string>> {
  let candidate = search.next();
  while (candidate.ok && !candidate.value.wasAskedToAdmit) {
    const { host } = candidate.value;
    candidate = search.onAdmitAnswer(host, yield* ask(search.vm.name, host));
  }
  return candidate.ok ? succeeded(candidate.value.host) : candidate;
}

/** The cluster after the death of the VMs' owners, which also ends the migrations of their VMs. */
function withoutOwnersOf(
  vms: readonly string[],
  cluster: Cluster,
  { log }: HostKnowledge,
): Cluster {
  const owners = new Set(vms.flatMap((vm) => log().get(vm)?.owner ?? []));
  const isLost = (vm: string): boolean => owners.has(log().get(vm)?.owner ?? '');
  const withoutLostCopies = (host: HostFacts): HostFacts => {
    const held = Object.entries(host.heldCopies ?? {});
    const freedBytes = held.reduce((sum, [vm, bytes]) => sum + (isLost(vm) ? bytes : 0), 0);
    return {
      ...host,
      memoryBytes: host.memoryBytes + freedBytes,
      heldCopies: Object.fromEntries(held.filter(([vm]) => !isLost(vm))),
      vms: host.vms.filter(({ name }) => !isLost(name)),
    };
  };
  const hosts = cluster.hosts.filter(({ name }) => !owners.has(name));
  return { ...cluster, hosts: hosts.map(withoutLostCopies) };
}
