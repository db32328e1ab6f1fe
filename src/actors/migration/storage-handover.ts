/** A migration's calls to the VM's `StorageHandover`, which kinds of VM without disks lack. */

import type {
  Guest,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
} from '../../ports/hypervisor.ts';
import type { StorageHandoverParameters } from '../../ports/storage-handover.ts';
import type { Completion } from '../../util/errors.ts';

/** Fails if the VM or its storage cannot leave this host. */
export function preflightGuestAndStorage(
  guest: Guest,
  options: PreflightOptions,
  done: Completion<void>,
): void {
  guest.preflight(options, (checked) =>
    checked.ok && guest.handover ? guest.handover.check(options, done) : done(checked),
  );
}

export function prepareAndOpenOutgoing(
  guest: Guest,
  parameters: StorageHandoverParameters,
  options: OutgoingOptions,
  done: Completion<OutgoingMigration>,
): void {
  if (guest.handover === undefined) return guest.openOutgoing(options, done);
  guest.handover.prepare(parameters, (prepared) =>
    prepared.ok ? guest.openOutgoing(options, done) : done(prepared),
  );
}

/**
 * Delays the news that a VM has arrived until it can write, because that news ends the downtime and
 * the source's process. The VM runs either way, so a failure is only a warning.
 */
export function deferUntilDisksWritable(
  warn: (text: string) => void,
  done: Completion<Guest>,
): Completion<Guest> {
  return (arrived) => {
    const handover = arrived.ok ? arrived.value.handover : undefined;
    if (!handover?.mustAcquireLocks) return done(arrived);
    handover.acquireLocks((acquireOutcome) => {
      if (!acquireOutcome.ok) warn(acquireOutcome.error.message);
      done(arrived);
    });
  };
}
