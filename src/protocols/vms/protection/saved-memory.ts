/**
 * Judges the memory that a host saved from a parked VM. The log never heard of it, so the VM may have
 * failed over. It may be used only by the very next epoch, and only if that is a start on this host.
 */
import type { SavedMemory } from '../../../ports/libvirt/saved-memory.ts';
import type { HostKnowledge } from '../procedure.ts';
import { lastRunEnd } from '../restart/wanted.ts';

export type SavedMemoryVerdict =
  /** Nobody has started the VM since. */
  | { readonly type: 'keep' }
  /** This host has registered the VM for its first start since. */
  | { readonly type: 'restore' }
  | { readonly type: 'discard'; readonly reason: string };

/** The log must have reached this agent's start. */
export function savedMemoryVerdict(
  saved: SavedMemory,
  knowledge: HostKnowledge,
): SavedMemoryVerdict {
  const { name: vm, uuid, cluster, epoch } = saved;
  const log = knowledge.log();
  const discard = (reason: string): SavedMemoryVerdict => ({ type: 'discard', reason });
  // A forced recovery may have lost the entries of a failover.
  if (log.upgrade.identity !== cluster) return discard('the cluster was recovered or replaced');
  const [spec, history] = [knowledge.domains.get(vm)?.spec, log.histories.get(vm)];
  if (spec?.uuid !== uuid || history === null) return discard('the VM was undefined');
  if (lastRunEnd(vm, knowledge)?.ending === 'stopped') return discard('the VM was stopped');
  if ((spec.currentAt ?? -1) >= history.revision) return discard('the VM was given other disks');
  if (history.lastEpoch === epoch) return { type: 'keep' };
  const entry = log.get(vm);
  const isStartHere = entry?.owner === knowledge.self && entry.by.type === 'registered';
  if (!isStartHere || log.histories.previousEpochOf(vm) !== epoch || history.ranEpoch > epoch)
    return discard('the VM may have run since');
  return { type: 'restore' };
}

/** It was parked for lack of a lease, so it continues only under one, unless it needs none any more. */
export function mayRestoredVmRun(vm: string, epoch: number, knowledge: HostKnowledge): boolean {
  const log = knowledge.log();
  const entry = log.get(vm);
  if (entry?.owner !== knowledge.self || entry.epoch !== epoch) return false;
  return log.hostLeases.covers(vm) || log.suspension.isActive || !knowledge.isProtected(vm);
}
