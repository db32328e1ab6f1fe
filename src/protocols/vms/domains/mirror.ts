/**
 * The libvirt of a domain's home is the truth, and the log mirrors it. These rules say when that
 * libvirt's word counts. Each report names its epoch, so a later run on another host overrules it.
 */
import type { DomainSpec } from '../../../ports/domains.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { unconfirmedStartError } from '../../recovery/unconfirmed.ts';
import type { HostKnowledge } from '../procedure.ts';
import { lastRunEnd, mayStillRun } from '../restart/wanted.ts';

/** Whether this host's libvirt had all of the mirror, and the domain has been nowhere else since. */
export function isInstalledHere(vm: string, { self, domains, log }: HostKnowledge): boolean {
  const spec = domains.get(vm)?.spec;
  if (!spec?.isInstalled || spec.host !== self) return false;
  const { histories, format } = log();
  const history = histories.get(vm);
  if (history === null || history.lastEpoch <= spec.epoch) return true;
  const { migratedFrom, lastOwner, ranEpoch } = history;
  const hasLeft = migratedFrom !== null || (lastOwner !== self && ranEpoch > spec.epoch);
  return !hasLeft && format.hasPreviousEpochs && histories.previousEpochOf(vm) <= spec.epoch;
}

/** Whether only an operator can have taken the domain out of this host's libvirt. */
export function wasDefinedHere(vm: string, knowledge: HostKnowledge): boolean {
  const { self, domains, log } = knowledge;
  const spec = domains.get(vm)?.spec;
  if (spec === undefined || unconfirmedStartError(vm, log()) !== null) return false;
  if (isInstalledHere(vm, knowledge)) return true;
  const history = log().histories.get(vm);
  if (spec.isDeleted && spec.host === self && spec.epoch >= (history?.lastEpoch ?? 0)) return true;
  if (history?.lastOwner !== self || history.ranEpoch !== history.lastEpoch) return false;
  if (history.migratedFrom === null) return true;
  // A migration defines the domain only after it has begun to run, and a crash may come between.
  const end = lastRunEnd(vm, knowledge);
  return end?.ending === 'shutDown' || (end?.ending === 'stopped' && end.bootId !== null);
}

/** Whether the domain was deleted or renamed if this host's libvirt turns out to lack it. */
export function wouldAbsenceProveRemoval(vm: string, knowledge: HostKnowledge): boolean {
  const { self, domains, log } = knowledge;
  const entry = log().get(vm);
  const isInUse =
    (entry !== null && (entry.owner !== self || entry.migration !== null)) ||
    mayStillRun(vm, knowledge) ||
    knowledge.hasProcess(vm) ||
    knowledge.isMigrating(vm) ||
    knowledge.isStartingOrAdopting(vm);
  // A stopped libvirt lists no domains, which does not mean that they are gone.
  return !isInUse && domains.hasLibvirt() && wasDefinedHere(vm, knowledge);
}

/** A start brings a deleted domain back. */
export function isDeletedSpec(spec: DomainSpec, history: VmHistory | null): boolean {
  return spec.isDeleted === true && (history?.ranEpoch ?? 0) <= spec.epoch;
}

/** Whether the log keeps the domain only for an operator who wants it back. Its name is free. */
export function isDeletedDomain(
  vm: string,
  { domains, log }: Pick<HostKnowledge, 'domains' | 'log'>,
): boolean {
  const spec = domains.get(vm)?.spec;
  if (spec === undefined || log().get(vm) !== null) return false;
  return isDeletedSpec(spec, log().histories.get(vm));
}

export function deletedDomainError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `the domain "${vm}" was deleted in libvirt`, {
    hint: `To bring it back, run "${shell`dwcp vm start ${vm}`}". To forget it: ${shell`dwcp vm undefine ${vm}`}`,
  });
}
