/** Which VMs should run and do not, and which of those dwcp may start by itself. */

import type { RunEnd, RunEnding } from '../../../ports/ownership/wanted.ts';
import { shell } from '../../../util/shell.ts';
import { isFailoverOperator } from '../../ownership/host-leases.ts';
import { isEpochFromRecovery } from '../../ownership/recovery-record.ts';
import { isRunEndCurrent, supersedesRunEnd } from '../../ownership/wanted.ts';
import { type HostKnowledge, trustsPeers } from '../procedure.ts';

/** After any other ending, only autostart starts the VM again, at its host's next boot. */
export const RESTARTABLE_ENDINGS: ReadonlySet<RunEnding> = new Set([
  'fenced',
  'hostDown',
  'crashed',
]);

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
export function isRestartedByLastHost(
  vm: string,
  { ending }: RunEnd,
  knowledge: HostKnowledge,
): boolean {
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

/**
 * Whether an operator has taken the VM from a dead host, and has neither started nor stopped it since.
 * A start that fails may leave it without an owner. The obstacle that it logs then is the only trace.
 */
export function isOffAfterClaim(vm: string, knowledge: HostKnowledge): boolean {
  const log = knowledge.log();
  const { ranEpoch = 0, lastEpoch = 0 } = log.histories.get(vm) ?? {};
  if (ranEpoch >= lastEpoch || lastRunEnd(vm, knowledge) !== null) return false;
  const entry = log.get(vm);
  if (entry?.by.type === 'claimed')
    return !isFailoverOperator(entry.by.operator) && !isEpochFromRecovery(entry);
  return entry?.by.type !== 'migrated' && log.wantedVmStates.startObstacleByVm.has(vm);
}

/** Whether the VM has ended, but `dwcp vm stop` would still change its wanted state. */
export function wouldStopChangeState(vm: string, knowledge: HostKnowledge): boolean {
  if (isOffAfterClaim(vm, knowledge)) return knowledge.isDefined(vm);
  const ending = lastRunEnd(vm, knowledge)?.ending ?? 'stopped';
  return ending === 'shutDown'
    ? knowledge.hasAutostart(vm)
    : ending !== 'stopped' && knowledge.isDefined(vm);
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
