/** A guest that arrived under an earlier process of this agent, and may already run. */
import type { Guest } from '../../ports/hypervisor.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

/** Fails only for a guest that does not run. An error may come after the guest's start, such as a full disk. */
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
