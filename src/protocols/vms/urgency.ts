/** The order in which VMs get the room that is left, in failovers, restarts and autostarts. */

import { NO_RULES, PRIORITY_WEIGHTS } from '../../ports/placement.ts';
import type { HostKnowledge } from './procedure.ts';
import {
  endedVms,
  isRestartWanted,
  isStopping,
  lastRunEnd,
  mayRestartElsewhere,
} from './restart/wanted.ts';

export function urgencyOf(vm: string, { rules }: Pick<HostKnowledge, 'rules'>): number {
  return PRIORITY_WEIGHTS[(rules().get(vm) ?? NO_RULES).priority];
}

/** Within one priority, VMs with a lease come first, because a lease expires before a host is fenced. */
export function inOrderOfUrgency(vms: Iterable<string>, knowledge: HostKnowledge): string[] {
  const { hostLeases } = knowledge.log();
  return [...new Set(vms)].sort(
    (a, b) =>
      urgencyOf(b, knowledge) - urgencyOf(a, knowledge) ||
      Number(hostLeases.covers(b)) - Number(hostLeases.covers(a)) ||
      (a < b ? -1 : 1),
  );
}

/** The VMs of the whole cluster that wait for an automatic start, and go before `vm`. */
export function moreUrgentWaitingVms(vm: string, knowledge: HostKnowledge): readonly string[] {
  const urgency = urgencyOf(vm, knowledge);
  const isMoreUrgent = (other: string): boolean => urgencyOf(other, knowledge) > urgency;
  const restarting = endedVms(knowledge)
    .filter(isMoreUrgent)
    .filter((other) => isRestartWanted(other, knowledge) || mayRestartElsewhere(other, knowledge));
  const failingOver = vmsOfDeadHosts(knowledge)
    .filter(isMoreUrgent)
    .filter((other) => awaitsFailover(other, knowledge));
  return inOrderOfUrgency([...restarting, ...failingOver], knowledge);
}

/** The host that tries a VM's restart first. Undefined if that is left to placement. */
export function firstRestartHostOf(vm: string, knowledge: HostKnowledge): string | undefined {
  const host = lastRunEnd(vm, knowledge)?.host;
  return host === undefined || knowledge.deadHosts().includes(host) ? undefined : host;
}

function vmsOfDeadHosts({ deadHosts, log }: HostKnowledge): readonly string[] {
  const dead = new Set(deadHosts());
  const entries = dead.size === 0 ? [] : log().list();
  return entries.flatMap(({ vm, owner }) => (dead.has(owner) ? vm : []));
}

/** An agent that stops in good order ends its lease, and its protected VMs then stay where they are. */
function awaitsFailover(vm: string, knowledge: HostKnowledge): boolean {
  if (knowledge.log().suspension.byOperator !== null) return false;
  const hasMeans = knowledge.isProtected(vm)
    ? knowledge.log().hostLeases.covers(vm)
    : knowledge.canFailOver(vm);
  return hasMeans && !isStopping(vm, knowledge);
}
