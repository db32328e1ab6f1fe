/**
 * Failovers and restarts begin on different hosts and at different times, so their order alone cannot
 * give an urgent VM the last room. Each automatic start therefore rehearses the starts of the more
 * urgent VMs that are still waiting, and takes only what those would leave.
 */

import type { Steps } from '../../../util/steps.ts';
import { type Cluster, hostOfVm } from '../../placement/cluster.ts';
import { HostSearch } from '../admission.ts';
import type { HostPreference } from '../choice.ts';
import { failoverRefusal } from '../failover.ts';
import type { HostKnowledge } from '../procedure.ts';
import { isRestartWanted, mayRestartElsewhere } from '../restart/wanted.ts';
import { firstRestartHostOf, moreUrgentWaitingVms } from '../urgency.ts';
import { type AskToAdmit, findHost } from './rehearse.ts';

/** Bounds the work before each start. */
const KEPT_VMS_MAX = 64;

/**
 * Adds each more urgent VM to the host that would run it. One that no host would run keeps no room.
 * `neededHost` is where `vm` has to start, which the others avoid if they can.
 */
export function* keepRoomForUrgentVms(
  vm: string,
  neededHost: string | undefined,
  surveyed: Cluster,
  knowledge: HostKnowledge,
  ask: AskToAdmit,
  mayKeepRoomFor: (urgentVm: string) => boolean,
): Steps<Cluster> {
  const waiting = moreUrgentWaitingVms(vm, knowledge).filter((each) => !hostOfVm(surveyed, each));
  let cluster = surveyed;
  for (const urgentVm of waiting.slice(0, KEPT_VMS_MAX)) {
    const needs = knowledge.needsOf(urgentVm);
    if (!needs.ok) continue;
    for (const preference of preferencesOf(urgentVm, neededHost, knowledge)) {
      const search = new HostSearch(needs.value.facts, cluster, preference, knowledge);
      const host = yield* findHost(search, ask);
      if (!host.ok) continue;
      if (!mayKeepRoomFor(urgentVm)) break;
      const keptRoom = [...(cluster.keptRoom ?? []), { vm: urgentVm, host: host.value }];
      cluster = { ...search.clusterWithVmOn(host.value), keptRoom };
      break;
    }
  }
  return cluster;
}

/** The attempts that would be made for a waiting VM, in their order. */
function preferencesOf(
  vm: string,
  lastResort: string | undefined,
  knowledge: HostKnowledge,
): readonly HostPreference[] {
  const requestedHost = firstRestartHostOf(vm, knowledge);
  const onLastHost = requestedHost === undefined ? [] : [{ requestedHost }];
  const isTiedToLastHost = isRestartWanted(vm, knowledge) && !mayRestartElsewhere(vm, knowledge);
  const mayLeave = !isTiedToLastHost && failoverRefusal(vm, knowledge) === null;
  return mayLeave ? [...onLastHost, { lastResort }] : onLastHost;
}
