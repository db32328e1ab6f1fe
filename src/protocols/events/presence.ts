/**
 * Finds the hosts that go down and come back, for the history. The leader reports a host that does
 * not answer. Only that host knows what really happened, and says so when it is back.
 */

import type { EventNote } from '../../ports/events.ts';
import type { Departure, HostJournal } from './journal.ts';
import type { Moment } from './moment.ts';

export interface SilentHost {
  readonly name: string;
  /** The failure detector has given it up, and its link is down. */
  readonly isDead: boolean;
  readonly hasAnnouncedShutdown: boolean;
}

export interface PresenceFacts {
  readonly isLeader: boolean;
  /** This host knows a leader, and has applied what was committed before its agent started. */
  readonly isCurrent: boolean;
  /** The id of the event which says that this host is down, or null. */
  readonly ownDownId: number | null;
  readonly silentHosts: readonly SilentHost[];
}

/** When a quorum returns, the failure detector needs a moment to see who is back. */
const NEW_LEADER_WAIT_US = 3_000_000;

const REASON_OF_REBOOT: Readonly<Record<Departure, string>> = {
  shutdown: 'it shut down in good order',
  agentStop: 'its agent was stopped in good order, and then the host restarted',
  none: 'it lost power, was reset, or shut down without its agent',
};

export class PresenceWatch {
  readonly #self: string;
  /** What this host says if the others have missed it since before its agent started. */
  #reasonOfAgentRestart: string | null;
  #ownReturn: EventNote | null;
  #leaderSinceUs: number | null = null;
  #silentSinceMsByHost = new Map<string, number>();
  readonly #reportedHosts = new Set<string>();
  #answeredDownId: number | null = null;

  constructor(self: string, previous: HostJournal | null, bootId: string, now: Moment) {
    this.#self = self;
    this.#ownReturn = previous && returnAfter(previous, bootId, now);
    this.#reasonOfAgentRestart = reasonOfAgentRestart(previous);
  }

  step(facts: PresenceFacts, now: Moment): readonly EventNote[] {
    return [...this.#reportOwnReturn(facts, now), ...this.#reportDeadHosts(facts, now)];
  }

  #reportOwnReturn({ isCurrent, ownDownId }: PresenceFacts, now: Moment): EventNote[] {
    const host = this.#self;
    if (this.#ownReturn !== null) {
      const note = { ...this.#ownReturn, host };
      this.#ownReturn = null;
      this.#reasonOfAgentRestart = note.reason ?? null;
      return [note];
    }
    if (!isCurrent) return [];
    const isNews = ownDownId !== null && ownDownId !== this.#answeredDownId;
    const reason =
      this.#reasonOfAgentRestart ??
      'the host had stayed up, and was cut off or its agent had stalled';
    this.#answeredDownId = ownDownId;
    this.#reasonOfAgentRestart = null;
    return isNews ? [{ kind: 'hostUp', host, atMs: now.atMs, reason }] : [];
  }

  #reportDeadHosts({ isLeader, silentHosts }: PresenceFacts, now: Moment): EventNote[] {
    const sinceMsOf = (host: string): number => this.#silentSinceMsByHost.get(host) ?? now.atMs;
    this.#silentSinceMsByHost = new Map(silentHosts.map(({ name }) => [name, sinceMsOf(name)]));
    for (const host of this.#reportedHosts)
      if (!this.#silentSinceMsByHost.has(host)) this.#reportedHosts.delete(host);
    this.#leaderSinceUs = isLeader ? (this.#leaderSinceUs ?? now.nowUs) : null;
    if (this.#leaderSinceUs === null || now.nowUs - this.#leaderSinceUs < NEW_LEADER_WAIT_US)
      return [];
    const dead = silentHosts.filter(({ name, isDead }) => isDead && !this.#reportedHosts.has(name));
    for (const { name } of dead) this.#reportedHosts.add(name);
    return dead.map(({ name, hasAnnouncedShutdown }) => ({
      kind: 'hostDown',
      host: name,
      atMs: sinceMsOf(name),
      reason: hasAnnouncedShutdown ? REASON_OF_REBOOT.shutdown : 'it stopped answering',
    }));
  }
}

/** Whether the host itself has gone down since the agent that wrote `previous`. */
export function hasHostRestarted(previous: HostJournal, bootId: string): boolean {
  return previous.bootId !== bootId || previous.departure === 'shutdown';
}

function reasonOfAgentRestart(previous: HostJournal | null): string {
  if (previous === null) return 'its agent has started';
  const end = previous.departure === 'none' ? 'crashed or been killed' : 'been stopped';
  return `the host had stayed up, and its agent had ${end}`;
}

/** It says when the host went down, because nobody may have had a quorum to record that. */
function returnAfter(previous: HostJournal, bootId: string, { atMs }: Moment): EventNote | null {
  if (!hasHostRestarted(previous, bootId)) return null;
  const reason = REASON_OF_REBOOT[previous.departure];
  return { kind: 'hostUp', atMs, beganAtMs: previous.aliveAtMs, reason };
}
