/** Migration steps that take more than one call, or that not every kind of VM supports. */
import type { Guest, OutgoingMigration } from '../../ports/hypervisor.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { postcopyInterrupted, sourceGone } from './session-errors.ts';
import type { SourceSessionOptions } from './source-options.ts';

export function compareReceived(
  outgoing: OutgoingMigration,
  { firstPage, hashes }: { readonly firstPage: number; readonly hashes: Uint8Array },
  done: Completion<number>,
): void {
  if (outgoing.compareReceived !== undefined)
    return outgoing.compareReceived(firstPage, hashes, done);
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
  if (outgoing.stopForPostcopy !== undefined) return outgoing.stopForPostcopy(done);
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
export function resumeLeft(guest: Guest, done: Completion<Guest>): void {
  const unlessRunning = (otherwise: () => void): void =>
    guest.state((state) => {
      if (state.ok && state.value === 'running') return done(succeeded(guest));
      otherwise();
    });
  unlessRunning(() =>
    guest.unfence((woken) => {
      if (woken.ok) return done(succeeded(guest));
      unlessRunning(() => done(woken));
    }),
  );
}

/**
 * Runs the post-copy phase until the source has sent all memory. After an agent restart `outgoing`
 * is null, so this only asks QEMU whether post-copy had already finished.
 */
export function runPostcopy(
  outgoing: OutgoingMigration | null,
  { guest, terms, from }: SourceSessionOptions,
  done: Completion<void>,
): void {
  if (outgoing?.postcopy !== undefined) return outgoing.postcopy(done);
  if (guest?.hasLeft === undefined) return done(failed(sourceGone(terms.guestName)));
  guest.hasLeft((left) => {
    if (!left.ok) return done(left);
    done(left.value ? succeeded(undefined) : failed(postcopyInterrupted(from)));
  });
}
