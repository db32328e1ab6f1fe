/** Steps of a migration that take more than one call, or that not every kind of guest has. */
import type { Guest, OutgoingMigration } from '../../ports/hypervisor.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

export function compareHeld(
  outgoing: OutgoingMigration,
  { firstPage, hashes }: { readonly firstPage: number; readonly hashes: Uint8Array },
  done: Completion<number>,
): void {
  if (outgoing.held !== undefined) return outgoing.held(firstPage, hashes, done);
  done(failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'this VM cannot reuse pages that were sent')));
}

export function stopForPostcopy(outgoing: OutgoingMigration, done: Completion<void>): void {
  if (outgoing.stopForPostcopy !== undefined) return outgoing.stopForPostcopy(done);
  done(failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'this VM cannot migrate by post-copy')));
}

/**
 * Resumes a guest that arrived under an earlier process of this agent, and may already run. Fails only for a guest that
 * does not run: an error may come after the guest's start, such as a full disk.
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
