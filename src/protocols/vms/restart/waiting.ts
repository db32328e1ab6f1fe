/** Says of each VM that should run, and does not, what it waits for. */

import type { ClusterEvent } from '../../../ports/events.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { RunEnd, RunEnding } from '../../../ports/ownership/wanted.ts';
import type { WaitingVm } from '../../../ports/vms.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { END_REASONS } from '../../events/reasons.ts';
import { isFailoverOperator } from '../../ownership/host-leases.ts';
import { startObstacleText } from '../errors.ts';
import type { HostKnowledge } from '../procedure.ts';
import {
  endedVms,
  isOffAfterClaim,
  isRestartedByLastHost,
  lastRunEnd,
  RESTARTABLE_ENDINGS,
} from './wanted.ts';

const PHRASE_BY_ENDING: Readonly<Partial<Record<RunEnding, string>>> = {
  fenced: 'it is failing over to',
  hostDown: 'it went down with',
  unexplained: 'it shut down or crashed on',
  crashed: 'it crashed on',
  crashLoop: 'it keeps crashing on',
};

/**
 * `localFailureByVm` are why this host's restarts failed, which the log has later and shortened.
 */
export function vmsAwaitingRestart(
  knowledge: HostKnowledge,
  localFailureByVm: ReadonlyMap<string, DwcpError>,
): readonly WaitingVm[] {
  const log = knowledge.log();
  const deadHosts = new Set(knowledge.deadHosts());
  const vms = new Set([
    ...endedVms(knowledge),
    ...log.wantedVmStates.startObstacleByVm.keys(),
    ...log.list().map(({ vm }) => vm),
  ]);
  return [...vms].sort().flatMap((vm) => {
    if (knowledge.hasProcess(vm)) return [];
    const localFailure = localFailureByVm.get(vm);
    const obstacle = localFailure
      ? startObstacleText(localFailure)
      : (log.wantedVmStates.startObstacleByVm.get(vm) ?? null);
    if (isOffAfterClaim(vm, knowledge))
      return { vm, waitsFor: describeClaimedVm(vm, obstacle, knowledge) };
    if (!knowledge.isDefined(vm)) return [];
    const waitsFor = describeWhyOff(vm, obstacle, deadHosts, knowledge);
    return waitsFor === null ? [] : { vm, waitsFor };
  });
}

function describeClaimedVm(vm: string, obstacle: string | null, knowledge: HostKnowledge): string {
  const by = knowledge.log().get(vm)?.by;
  const claim = `it was claimed${by?.type === 'claimed' ? ` from ${by.from}` : ''}`;
  const define = knowledge.isDefined(vm) ? '' : 'Define it. ';
  const outcome = obstacle === null ? 'has not started since' : `its start failed: ${obstacle}`;
  return `${claim}, and ${outcome}. ${define}Run "${shell`dwcp vm start ${vm}`}", or "dwcp vm stop" to leave it off`;
}

function describeWhyOff(
  vm: string,
  obstacle: string | null,
  deadHosts: ReadonlySet<string>,
  knowledge: HostKnowledge,
): string | null {
  const entry = knowledge.log().get(vm);
  const end = lastRunEnd(vm, knowledge);
  const start = shell`dwcp vm start ${vm}`;
  if (end?.ending === 'stopped') return null;
  // A lease can expire before the failure detector calls its host dead.
  const isOwnerGone = (): boolean =>
    deadHosts.has(entry?.owner ?? '') || knowledge.expiredRenewalOf(vm) !== null;
  if (obstacle !== null && (end !== null || isOwnerGone())) return obstacle;
  if (end === null) return entry && describeWhyNeverRan(entry, knowledge);
  const cause = wasKilledByGuard(vm, end, knowledge)
    ? 'its lease was not renewed in time, so the guard killed it on'
    : PHRASE_BY_ENDING[end.ending];
  if (cause === undefined) return null;
  const willBeRestarted =
    RESTARTABLE_ENDINGS.has(end.ending) &&
    (isRestartedByLastHost(vm, end, knowledge) || knowledge.canFailOver(vm));
  const next = willBeRestarted
    ? 'a restart follows'
    : `run "${start}", or "dwcp vm stop" to leave it off`;
  return `${cause} ${end.host}; ${next}`;
}

/** Such a run ends as `hostDown`, so that it is restarted alike. Only its event tells them apart. */
function wasKilledByGuard(vm: string, end: RunEnd, knowledge: HostKnowledge): boolean {
  if (end.ending !== 'hostDown') return false;
  const unlogged = knowledge.unloggedRunEnds().get(vm);
  const isOfThatEnd = ({ kind, epoch }: ClusterEvent): boolean =>
    kind === 'stop' && epoch === end.epoch;
  const event =
    unlogged?.epoch === end.epoch
      ? unlogged.event
      : knowledge.log().events.about({ vm }).findLast(isOfThatEnd);
  return event?.reason === END_REASONS.guard || event?.reason === END_REASONS.guardWithoutAgent;
}

/** For a VM that has changed its owner, and has not run since. */
function describeWhyNeverRan(
  { vm, owner, epoch, by }: VmOwnership,
  knowledge: HostKnowledge,
): string | null {
  if ((knowledge.log().histories.get(vm)?.ranEpoch ?? epoch) >= epoch) return null;
  if (by.type === 'claimed' && isFailoverOperator(by.operator))
    return `its failover to ${owner} has not finished; if that lasts: ${shell`dwcp vm start ${vm}`}`;
  // Only the destination can tell this from a switchover that is under way.
  if (by.type === 'migrated' && owner === knowledge.self && !knowledge.isMigrating(vm))
    return `it has no process on ${owner} after its migration; see whether ${by.from} has a frozen copy: dwcp vm list --all`;
  return null;
}
