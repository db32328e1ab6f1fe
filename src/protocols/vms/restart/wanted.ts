/** Which VMs should run and do not, and which of those dwcp may start by itself. */

import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { RunEnd, RunEnding } from '../../../ports/ownership/wanted.ts';
import type { WaitingVm } from '../../../ports/vms.ts';
import { shell } from '../../../util/shell.ts';
import { isFailoverOperator } from '../../ownership/host-leases.ts';
import { isEpochFromRecovery } from '../../ownership/recovery-record.ts';
import { isRunEndCurrent, supersedesRunEnd } from '../../ownership/wanted.ts';
import { type HostKnowledge, trustsPeers } from '../procedure.ts';

/** After any other ending, only autostart starts the VM again, at its host's next boot. */
const RESTARTABLE_ENDINGS: ReadonlySet<RunEnding> = new Set(['fenced', 'hostDown', 'crashed']);

const PHRASE_BY_ENDING: Readonly<Partial<Record<RunEnding, string>>> = {
  fenced: 'it is failing over to',
  hostDown: 'it went down with',
  unexplained: 'it shut down or crashed on',
  crashed: 'it crashed on',
  crashLoop: 'it keeps crashing on',
};

/** How the VM's last run ended. Null if it has run since. */
export function lastRunEnd(vm: string, { log, unloggedRunEnds }: HostKnowledge): RunEnd | null {
  const logged = log().wantedVmStates.runEndByVm.get(vm) ?? null;
  const pendingEnd = unloggedRunEnds().get(vm);
  return pendingEnd &&
    isRunEndCurrent(pendingEnd, log().histories.get(vm)) &&
    supersedesRunEnd(pendingEnd, logged)
    ? pendingEnd
    : logged;
}

/** Whether an operator has stopped the VM's present run, which its host has not unregistered. */
export function isStopping(vm: string, { log }: Pick<HostKnowledge, 'log'>): boolean {
  const end = log().wantedVmStates.runEndByVm.get(vm);
  const entry = log().get(vm);
  return end?.ending === 'stopped' && (end.epoch === entry?.epoch || entry?.by.type === 'claimed');
}

/**
 * Whether the VM's owner was in the middle of stopping its process. If that host is dead, a failover
 * takes the VM over only to finish the stop. A VM that was released, or that migrates while it is
 * off, also counts as stopped, but its owner has no process of it.
 */
export function isStopUnfinished(vm: string, knowledge: HostKnowledge): boolean {
  const { format, wantedVmStates } = knowledge.log();
  const hadProcess = wantedVmStates.runEndByVm.get(vm)?.bootId !== null;
  return format.finishesStops && hadProcess && isStopping(vm, knowledge);
}

/**
 * Whether the log leaves open that the VM has a process on its owner. That the owner lists none
 * proves nothing, because its data directory may have been emptied.
 */
export function mayStillRun(vm: string, knowledge: HostKnowledge): boolean {
  const entry = knowledge.log().get(vm);
  if (entry === null) return false;
  const end = lastRunEnd(vm, knowledge);
  // `stopped` says only that the guest was asked to.
  if (end?.epoch === entry.epoch && end.ending !== 'stopped') return false;
  const hasRun = knowledge.log().histories.get(vm)?.ranEpoch === entry.epoch;
  return hasRun || isEpochFromRecovery(entry);
}

export function endedVms({ log, unloggedRunEnds }: HostKnowledge): readonly string[] {
  return [...new Set([...log().wantedVmStates.runEndByVm.keys(), ...unloggedRunEnds().keys()])];
}

export function isRestartWanted(vm: string, knowledge: HostKnowledge): boolean {
  const end = lastRunEnd(vm, knowledge);
  if (end === null || end.ending === 'stopped') return false;
  const isForThisHost = end.host === knowledge.self && isRestartedByLastHost(vm, end, knowledge);
  if (RESTARTABLE_ENDINGS.has(end.ending)) return isForThisHost || knowledge.canFailOver(vm);
  return isForThisHost && end.bootId !== knowledge.bootId;
}

/** Whether a failover, a restart or autostart may boot a VM that is off, now or later. */
export function mayStartByItself(vm: string, knowledge: HostKnowledge): boolean {
  const isOwned = knowledge.log().get(vm) !== null;
  if (isOwned && knowledge.canFailOver(vm) && !isStopping(vm, knowledge)) return true;
  const end = lastRunEnd(vm, knowledge);
  if (end === null || end.ending === 'stopped') return false;
  return isRestartWanted(vm, knowledge) || isRestartedByLastHost(vm, end, knowledge);
}

/** A domain that was saved when its host went down was only interrupted, so it needs no autostart. */
function isRestartedByLastHost(vm: string, { ending }: RunEnd, knowledge: HostKnowledge): boolean {
  const isSaved = knowledge.domains.get(vm)?.spec.isSaved === true;
  return knowledge.hasAutostart(vm) || (ending === 'hostDown' && isSaved);
}

/** Whether any host may restart the VM. Others learn that it should run only from the log. */
export function mayRestartElsewhere(vm: string, knowledge: HostKnowledge): boolean {
  const logged = knowledge.log().wantedVmStates.runEndByVm.get(vm);
  return (
    logged !== undefined &&
    RESTARTABLE_ENDINGS.has(logged.ending) &&
    trustsPeers(knowledge) &&
    knowledge.canFailOver(vm)
  );
}

/** Whether the VM has ended, but `dwcp vm stop` would still change its wanted state. */
export function wouldStopChangeState(vm: string, knowledge: HostKnowledge): boolean {
  const ending = lastRunEnd(vm, knowledge)?.ending ?? 'stopped';
  return ending === 'shutDown'
    ? knowledge.hasAutostart(vm)
    : ending !== 'stopped' && knowledge.isDefined(vm);
}

/**
 * `localFailureByVm` are why this host's restarts failed, which the log has later and shortened.
 */
export function vmsAwaitingRestart(
  knowledge: HostKnowledge,
  localFailureByVm: ReadonlyMap<string, Error>,
): readonly WaitingVm[] {
  const log = knowledge.log();
  const deadHosts = new Set(knowledge.deadHosts());
  const vms = new Set([...endedVms(knowledge), ...log.list().map(({ vm }) => vm)]);
  return [...vms].sort().flatMap((vm) => {
    if (!knowledge.isDefined(vm) || knowledge.hasProcess(vm)) return [];
    const obstacle =
      localFailureByVm.get(vm)?.message ?? log.wantedVmStates.startObstacleByVm.get(vm) ?? null;
    const waitsFor = describeWhyOff(vm, obstacle, deadHosts, knowledge);
    return waitsFor === null ? [] : { vm, waitsFor };
  });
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
  if (obstacle !== null && (end !== null || deadHosts.has(entry?.owner ?? ''))) return obstacle;
  if (end === null) return entry && describeWhyNeverRan(entry, knowledge);
  const cause = PHRASE_BY_ENDING[end.ending];
  if (cause === undefined) return null;
  const willBeRestarted =
    RESTARTABLE_ENDINGS.has(end.ending) &&
    (isRestartedByLastHost(vm, end, knowledge) || knowledge.canFailOver(vm));
  const next = willBeRestarted
    ? 'a restart follows'
    : `run "${start}", or "dwcp vm stop" to leave it off`;
  return `${cause} ${end.host}; ${next}`;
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

/** Warns of each VM on this host whose guest has not obeyed `vm stop`. */
export function unfinishedStopWarnings(knowledge: HostKnowledge): readonly string[] {
  return [...knowledge.log().wantedVmStates.runEndByVm.keys()]
    .filter((vm) => knowledge.hasProcess(vm) && isStopping(vm, knowledge))
    .map(
      (vm) =>
        `${vm} was asked to stop but still runs, and would not be restarted after a failure; if its guest is not shutting down: ${shell`dwcp vm stop ${vm} --force`}`,
    );
}
