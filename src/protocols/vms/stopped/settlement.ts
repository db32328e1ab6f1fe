/** What a host does with a stopped VM that it still holds when no migration needs it any more. */

import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { OwnershipCommand, VmOwnership } from '../../../ports/ownership/types.ts';
import { STOPPED_WITHOUT_PROCESS } from '../../../ports/ownership/wanted.ts';

export interface HeldStoppedVm {
  readonly host: string;
  /** The ownership epoch in this host's record of the VM. */
  readonly epoch: number;
  readonly images: readonly OpenImage[];
}

export type Settlement =
  /** The migration's abort is still on its way into the log. */
  | { readonly type: 'wait' }
  /** The record is out of date, so neither the VM's files nor the log may be touched. */
  | { readonly type: 'forget' }
  /** Makes the VM ready to start here, proposes `reports`, and only then unregisters `epoch`. */
  | {
      readonly type: 'settle';
      readonly epoch: number;
      readonly reports: readonly OwnershipCommand[];
    };

/** `entry` must be the log's answer to a new query. */
export function settlementOf(held: HeldStoppedVm, entry: VmOwnership | null): Settlement {
  const { host, images } = held;
  if (entry?.owner !== host) return { type: 'forget' };
  const { vm, epoch, by, migration } = entry;
  // A claim or a forced recovery raises the epoch of the same copy. Anything else is a later run.
  if (epoch !== held.epoch && by.type !== 'claimed') return { type: 'forget' };
  if (migration !== null) return { type: 'wait' };
  const run = { vm, host, epoch };
  const reports: OwnershipCommand[] = [];
  // It comes first, because the source looks for it as soon as the VM's history or entry changes.
  if (by.type === 'migrated')
    reports.push({ type: 'report', host, event: { kind: 'arrival', vm, epoch } });
  // A claim has made the log forget that the VM is stopped.
  if (by.type === 'claimed') reports.push({ type: 'ended', ...run, ...STOPPED_WITHOUT_PROCESS });
  // Without local files, the report would only void what the log knows about the shared volumes.
  if (images.some(({ isShared }) => !isShared)) reports.push({ type: 'ran', ...run, images });
  return { type: 'settle', epoch, reports };
}
