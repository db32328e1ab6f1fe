/**
 * Computes the state with which a cluster goes on after it permanently lost its quorum.
 *
 * The surviving log may lack commits, and its end may never have been committed. So the processes
 * on the surviving hosts count for more than the log, no frozen or parked copy resumes by itself,
 * and every epoch jumps past any that the absent hosts can have used. The surviving voters all keep
 * their vote, so that of two simultaneous recoveries at most one gets a quorum.
 */

import { VM_DEFINITION_PREFIX, type VmOwnership } from '../../ports/ownership/types.ts';
import type { RecoveredVm, RecoveryReport } from '../../ports/recovery.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import {
  FORMER_IDENTITIES_MAX,
  isEpochFromRecovery,
  RECOVERY_DOCUMENT_KEY,
  RECOVERY_OPERATOR,
  recoveryRecordOf,
} from '../ownership/recovery-record.ts';
import { isOriginalMember, type SurvivingVmProcess, type Survivor } from './survivors.ts';

/** Far more changes of owner than a survivor can have missed. Epochs have 32 bits on the wire. */
export const RECOVERY_EPOCH_JUMP = 1_000_000;
const NEW_VOTERS_MAX = 3;

export interface RecoveryParameters {
  readonly identity: string;
  readonly why: string;
  readonly atMs: number;
  /** Returns the definition marked as unconfirmed, or null if the VM has no disk to doubt. */
  readonly markUnconfirmed: (definition: string) => string | null;
}

interface SurvivingCopyWithHost extends SurvivingVmProcess {
  readonly host: string;
}

/**
 * Turns `machine`, the state at the end of the surviving log, into the first state of the next log.
 * The first of `respondents` is the host that has that log.
 */
export function applyForcedRecovery(
  machine: OwnershipMachine,
  respondents: readonly Survivor[],
  parameters: RecoveryParameters,
): Omit<RecoveryReport, 'isDryRun' | 'lastIndex'> {
  const members = respondents.filter((each) => isOriginalMember(each, machine));
  const memberNames = members.map(({ host }) => host).sort();
  const remainingVoters = machine.hosts.voters().filter((host) => memberNames.includes(host));
  const voters =
    remainingVoters.length > 0 ? remainingVoters : memberNames.slice(0, NEW_VOTERS_MAX);
  // The others fetch the new state from this host, so it must stay even if it is no member. Its
  // processes may have the epochs of another cluster, so they take no VM from another host.
  const survivorsToAdmit = respondents
    .slice(0, 1)
    .filter((local) => !members.includes(local))
    .map((local) => {
      const copies = local.copies.filter(({ vm }) => machine.get(vm)?.owner === local.host);
      return { ...local, copies };
    });
  const survivors = [...members, ...survivorsToAdmit];
  const survivorNames = survivors.map(({ host }) => host).sort();
  const absent = machine.hosts.list().filter(({ host }) => !survivorNames.includes(host));
  const copies = survivors.flatMap(({ host, copies }) => copies.map((copy) => ({ ...copy, host })));
  const epochs = [...machine.list(), ...copies].map((each) => each.epoch);
  const epoch =
    epochs.reduce((a, b) => Math.max(a, b), machine.highestUnregisteredVmEpoch) +
    RECOVERY_EPOCH_JUMP;
  const vms: RecoveredVm[] = [];
  const entries: VmOwnership[] = [];
  for (const vm of allVmNames(machine, copies)) {
    const before = machine.get(vm);
    const vmCopies = copies.filter((copy) => copy.vm === vm);
    const recoveredVm = recoveredVmOf(vm, machine, vmCopies, survivors);
    const definition = machine.documents.byKey.get(VM_DEFINITION_PREFIX + vm)?.text;
    const unconfirmedDefinition =
      recoveredVm.state === 'running' || !definition
        ? null
        : parameters.markUnconfirmed(definition);
    if (unconfirmedDefinition !== null)
      machine.documents.overwrite(VM_DEFINITION_PREFIX + vm, unconfirmedDefinition);
    const previousMigrationTarget = before?.migration?.to ?? null;
    vms.push({
      vm,
      ...recoveredVm,
      needsConfirmation: unconfirmedDefinition !== null,
      wasMovingTo: previousMigrationTarget,
    });
    const { owner, state } = recoveredVm;
    const { lastEpoch = Infinity } = machine.histories.get(vm) ?? {};
    if (owner === null) {
      // Its host kills a process that is older than the VM's history.
      const parked = vmCopies.find((copy) => copy.isParked && copy.epoch >= lastEpoch);
      if (parked) machine.histories.onForcedRecovery({ vm, owner: parked.host, epoch });
      continue;
    }
    // The lost commit may have copied its disks, and the VM may end before its host says so.
    if (
      state === 'running' &&
      vmCopies.some((copy) => copy.host === owner && copy.epoch > lastEpoch)
    ) {
      machine.histories.markImagesUnreported(vm, owner);
    }
    // A source offers its frozen copy to the operator only if the entry names the recovery.
    const hasOutdatedCopy = state === 'unknown' && vmCopies.some(({ host }) => host === owner);
    const operator = hasOutdatedCopy ? 'outdated copy' : RECOVERY_OPERATOR;
    const by = { type: 'claimed', operator, from: before?.owner ?? owner } as const;
    entries.push({ vm, owner, epoch, by, migration: null });
  }
  const { identity } = parameters;
  const formerIdentity = machine.upgrade.identity ?? '';
  const formerIdentities = [...recoveryRecordOf(machine).formerIdentities, formerIdentity];
  const record = {
    formerIdentities: formerIdentities.slice(-FORMER_IDENTITIES_MAX),
    absent: absent.map(({ host, number }) => ({ host, number })),
  };
  machine.documents.overwrite(RECOVERY_DOCUMENT_KEY, JSON.stringify(record));
  machine.collections.renumberRevisions();
  machine.leases.renumberForRecovery();
  machine.replaceOwners(entries, epoch);
  if (machine.format.hasEvents)
    machine.eventRecorder.onForcedRecovery({ atMs: parameters.atMs, reason: parameters.why });
  machine.hosts.restrictVotersTo(voters);
  machine.eraVoting.forceNextEra(parameters.atMs, parameters.why);
  machine.upgrade.replaceClusterId(identity);
  for (const { host } of survivorsToAdmit) admitAsNonVoter(machine, host);
  const absentHosts = absent.map(({ host }) => host);
  return { identity, formerIdentity, survivors: survivorNames, voters, absent: absentHosts, vms };
}

/** As in `dwcp host rejoin`, a reinstalled host replaces the member of its name, and keeps its VMs. */
function admitAsNonVoter(machine: OwnershipMachine, host: string): void {
  if (machine.lastBootOf(host) !== null) machine.apply({ type: 'dismiss', host, isFenced: true });
  machine.hosts.admit(host);
}

function allVmNames(
  machine: OwnershipMachine,
  copies: readonly SurvivingCopyWithHost[],
): readonly string[] {
  const defined = [...machine.documents.byKey.keys()]
    .filter((key) => key.startsWith(VM_DEFINITION_PREFIX))
    .map((key) => key.slice(VM_DEFINITION_PREFIX.length));
  return [...new Set([...defined, ...[...machine.list(), ...copies].map(({ vm }) => vm)])].sort();
}

function recoveredVmOf(
  vm: string,
  machine: OwnershipMachine,
  copies: readonly SurvivingCopyWithHost[],
  survivors: readonly Survivor[],
): Pick<RecoveredVm, 'owner' | 'state'> {
  const entry = machine.get(vm);
  const { lastEpoch = 0, ranEpoch = 0 } = machine.histories.get(vm) ?? {};
  const isCurrent = ({ host, epoch, isFrozen }: SurvivingCopyWithHost): boolean => {
    if (epoch >= lastEpoch) return true;
    if (!isFrozen) return entry?.owner === host;
    if (entry === null) return false;
    if (entry.owner === host && isEpochFromRecovery(entry)) return true;
    // The migration committed, and perhaps a claim undid it, but the VM is not known to have run.
    const isHandedOver = entry.by.type === 'migrated' && entry.epoch === epoch + 1;
    const wasClaimedBack = entry.owner === host && entry.epoch === epoch + 2;
    return (isHandedOver || wasClaimedBack) && ranEpoch !== epoch + 1;
  };
  const [newestCopy] = copies
    .filter(isCurrent)
    .sort((a, b) => b.epoch - a.epoch || Number(a.isFrozen) - Number(b.isFrozen));
  if (newestCopy?.isParked) return { owner: null, state: 'stopped' };
  if (newestCopy !== undefined)
    return { owner: newestCopy.host, state: newestCopy.isFrozen ? 'frozen' : 'running' };
  if (entry === null) return { owner: null, state: 'stopped' };
  const owner = survivors.find(({ host }) => host === entry.owner);
  if (owner === undefined) return { owner: entry.owner, state: 'absent' };
  const hasEnded = owner.ended.some((each) => each.vm === vm && each.epoch === entry.epoch);
  return hasEnded ? { owner: null, state: 'stopped' } : { owner: entry.owner, state: 'unknown' };
}
