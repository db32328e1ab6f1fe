/** Migration steps that take more than one call, or that not every kind of VM supports. */

import type { Guest, OutgoingMigration } from '../../ports/hypervisor.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import type { ConvergenceRemedy } from '../../protocols/migration/ladder.ts';
import type { SourceInput } from '../../protocols/migration/source.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { call, callEach, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import type { ActorContext } from '../host/system.ts';
import { linkDownError } from '../link/errors.ts';
import type { ReceivedWarnings } from './received-warnings.ts';
import { decodeFreezeRecord } from './records.ts';
import {
  postcopyInterruptedError,
  profileV1SpeedUpError,
  sourceGoneError,
} from './session-errors.ts';
import type { SourceSessionOptions } from './source-options.ts';
import { preflightGuestAndStorage } from './storage-handover.ts';

/** With `isRepeat`, this is the check for the cutover of a held migration. */
export function preflight(
  options: SourceSessionOptions,
  isCutoverRecheck: boolean,
  done: Completion<void>,
): void {
  const { guest, parameters } = options;
  const { verify, disks = [], launch, allowPostcopy } = parameters;
  if (guest === null) return done(failed(sourceGoneError(parameters.guestName)));
  const check = (): void =>
    preflightGuestAndStorage(
      guest,
      { verify, disks, launch, allowPostcopy, isRepeat: isCutoverRecheck },
      done,
    );
  if (isCutoverRecheck) check();
  else
    forgetEarlierSwitchovers(options, (cleanupOutcome) =>
      cleanupOutcome.ok ? check() : done(cleanupOutcome),
    );
}

/**
 * Deletes the switchover records that the VM's earlier migrations could not delete, as on a full
 * disk. A restarted agent would learn from one that its migration was aborted, and resume the VM
 * while this migration may still commit.
 */
function forgetEarlierSwitchovers(
  { storage, parameters }: SourceSessionOptions,
  done: Completion<unknown>,
): void {
  function* steps(): Steps<void> {
    const records = yield* call<readonly StoredRecord[]>((next) => storage.list('fence/', next));
    const earlierRecords = records.filter(
      (record) => decodeFreezeRecord(record).guestName === parameters.guestName,
    );
    yield* callEach(earlierRecords, ({ key }, next) => storage.remove(key, next));
  }
  runStepsWithoutClock(steps(), done);
}

/** The previous agent may have resumed the VM, and then failed to delete the switchover's record. */
export function reportIfGuestRunning(
  { guest }: SourceSessionOptions,
  context: Pick<ActorContext<{ type: 'input'; input: SourceInput }>, 'effect' | 'listener'>,
): void {
  const onFoundRunning = context.listener<null>(() => ({
    type: 'input',
    input: { type: 'foundRunning' },
  }));
  context.effect(() =>
    guest?.state((state) => state.ok && state.value === 'running' && onFoundRunning(null)),
  );
}

/** Takes a measure to make pre-copy converge. */
export function applyConvergenceMeasure(
  measure: ConvergenceRemedy,
  { outgoing, link, parameters, asked, to }: SourceSessionOptions & { outgoing: OutgoingMigration },
  done: Completion<void>,
  context: Pick<ActorContext<unknown>, 'effect'>,
): void {
  if (measure.type === 'throttle')
    return context.effect(() => outgoing.throttle(measure.percent, done));
  if (asked?.profile === 'v1') return context.effect(() => done(failed(profileV1SpeedUpError())));
  const speedUpCommand = {
    type: 'press',
    migrationId: parameters.migrationId,
    what: measure.type,
    done,
  } as const;
  if (link?.link.tell(speedUpCommand) !== 'accepted')
    context.effect(() => done(failed(linkDownError(to))));
}

/** Completes the freeze only once the destination has the VM's shared volumes, as far as it can tell. */
export function checkVolumesAfterFreeze(
  { volumes, guest, to, parameters: { launch } }: SourceSessionOptions,
  warnings: ReceivedWarnings,
  done: Completion<void>,
): Completion<void> {
  return (freezeOutcome) => {
    if (!freezeOutcome.ok || !volumes) return done(freezeOutcome);
    const writes = guest?.handover?.writes;
    volumes.checkVolumesAtSwitchover({ to, launch, writes }, (checked) => {
      if (checked.ok) warnings.addOwn(checked.value);
      done(checked.ok ? freezeOutcome : checked);
    });
  };
}

export function unfreeze(
  { guest, parameters }: SourceSessionOptions,
  done: Completion<void>,
): void {
  if (guest !== null) return guest.unfreeze(done);
  done(failed(sourceGoneError(parameters.guestName)));
}

/**
 * Kills the source VM after a migration. After an agent restart `outgoing` is null, so the VM is
 * killed through its own handle.
 */
export function* destroySource(
  outgoing: OutgoingMigration | null,
  { guest }: SourceSessionOptions,
  hasArrived: boolean,
): Steps<void> {
  if (outgoing !== null) yield* call<void>((done) => outgoing.destroySource(done));
  else if (guest !== null) yield* call<void>((done) => guest.kill(done));
  const stopped = guest?.stopped;
  if (stopped && hasArrived) yield* call<void>((done) => stopped.retire(done));
}

export function compareReceived(
  outgoing: OutgoingMigration,
  { firstPage, hashes }: { readonly firstPage: number; readonly hashes: Uint8Array },
  done: Completion<number>,
): void {
  if (outgoing.pages) return outgoing.pages.compareReceived(firstPage, hashes, done);
  done(
    failed(
      new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        'the interrupted migration cannot continue: with the transfer method used for this VM, dwcp cannot check which memory pages already reached the destination',
        { hint: 'Start the migration again.' },
      ),
    ),
  );
}

export function stopForPostcopy(outgoing: OutgoingMigration, done: Completion<void>): void {
  if (outgoing.postcopy) return outgoing.postcopy.stopForPostcopy(done);
  done(
    failed(
      new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        'this VM cannot migrate by post-copy: the method used to transfer its memory does not support that',
        {
          hint: 'Migrate it without --allow-postcopy.',
        },
      ),
    ),
  );
}

/**
 * Resumes a VM that arrived before the agent restarted, and that may already be running. Resuming
 * can report an error (such as a full disk) after the VM has started, so this fails only if the VM
 * really is not running.
 */
export function resumeRecoveredGuest(guest: Guest, done: Completion<Guest>): void {
  // First, because after a power loss, unmarked copies suggest that the VM never ran here.
  if (guest.vmm) guest.vmm.tryMarkCopiesCurrent(() => resumeUnlessRunning(guest, done));
  else resumeUnlessRunning(guest, done);
}

function resumeUnlessRunning(guest: Guest, done: Completion<Guest>): void {
  const finishIfRunningElse = (onNotRunning: () => void): void =>
    guest.state((state) => {
      if (state.ok && state.value === 'running') return done(succeeded(guest));
      onNotRunning();
    });
  finishIfRunningElse(() =>
    guest.unfreeze((unfreezeOutcome) => {
      if (unfreezeOutcome.ok) return done(succeeded(guest));
      finishIfRunningElse(() => done(unfreezeOutcome));
    }),
  );
}

/**
 * Runs the post-copy phase until the source has sent all memory. After an agent restart `outgoing`
 * is null, so this only asks QEMU whether post-copy had already finished.
 */
export function runPostcopy(
  outgoing: OutgoingMigration | null,
  { guest, parameters, from }: SourceSessionOptions,
  done: Completion<void>,
): void {
  if (outgoing?.postcopy) return outgoing.postcopy.sendRemainingPages(done);
  if (!guest?.postcopy) return done(failed(sourceGoneError(parameters.guestName)));
  // The destination may have all of the VM, and lack only its disks.
  guest.handover?.unlockImages();
  guest.postcopy.isTransferComplete((isComplete) => {
    if (!isComplete.ok) return done(isComplete);
    done(isComplete.value ? succeeded(undefined) : failed(postcopyInterruptedError(from)));
  });
}
