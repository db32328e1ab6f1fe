/**
 * Finds in a guard's journal where a real watchdog would have reset the host; the lab's stand-in
 * resets nothing. docs/how-to/failover.md allows a reset only if the storage does not answer, a killed
 * VM does not exit, or the guard is gone. No step of the soak causes any of these, so none is excused.
 */
import type { Verdict } from './verdict.ts';

const STARTED = /^.*: listening at .*$/m;
const ARMED_OR_DISARMED = /: (?:dis)?armed the watchdog/g;
const ARMED = ': armed the watchdog';
const STARVED = /^.*a real watchdog would reset the host.*$/gm;
/** systemd writes this, and so a power cut leaves none. */
const ENDED = /^.*dwcp-guard\.service: (?:Deactivated successfully|Main process exited).*$/m;

/** `journals` has what the unit `dwcp-guard` has logged on each host, in all its boots. */
export function judgeResets(journals: ReadonlyMap<string, string>, verdict: Verdict): void {
  const fail = (why: string): void => verdict.fail('no healthy host reset', why);
  for (const [host, journal] of journals) {
    for (const line of journal.match(STARVED) ?? [])
      fail(`the guard of ${host} stopped feeding its watchdog: ${line}`);
    // The stand-in ends with its guard, and cannot report that. A real watchdog runs on.
    for (const ofOneGuard of journal.split(STARTED)) {
      const [line] = ENDED.exec(ofOneGuard) ?? [];
      if (line !== undefined && ofOneGuard.match(ARMED_OR_DISARMED)?.at(-1) === ARMED)
        fail(`the guard of ${host} ended with its watchdog armed: ${line}`);
    }
  }
  if (![...journals.values()].some((journal) => journal.includes(ARMED)))
    verdict.leaveUnjudged('no healthy host reset', 'no guard has armed its watchdog');
}
