/** What this host knows of its VMs, its peers and its quorum, as the history's cores need it. */

import { VM_FAULTS } from '../../ports/vm-problems.ts';
import type { OverdueVm, WatchedVm } from '../../protocols/events/pauses.ts';
import type { PresenceFacts } from '../../protocols/events/presence.ts';
import type { QuorumFacts } from '../../protocols/events/quorum.ts';
import { downEventOf } from '../../protocols/ownership/event-observations.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import type { NodeView } from '../view/view.ts';

export function watchedVmsOf(
  view: NodeView,
  overdueVms: ReadonlyMap<string, OverdueVm>,
): readonly WatchedVm[] {
  // A process that the guard froze before this agent started cannot answer.
  const names = new Set([...view.guests.keys(), ...view.unresponsivePidByVm.keys()]);
  return [...names].map((name) => {
    const { epoch = 0, state, migrationId } = view.guests.get(name) ?? {};
    const isKnown = state === 'running' || (state === 'paused' && migrationId === null);
    return {
      name,
      epoch,
      state: isKnown ? state : 'unknown',
      fault: VM_FAULTS.find((fault) => view.problems.has(name, fault)) ?? null,
      overdue: overdueVms.get(name) ?? null,
    };
  });
}

export function clusterFactsOf(
  self: string,
  log: AppliedLog,
  view: NodeView,
): QuorumFacts & PresenceFacts {
  const { leader, term } = log.group();
  const { events } = log.machine;
  // A log that is still being replayed lists what is long over.
  const isCurrent = leader !== null && log.hasCaughtUp;
  const ownDownId = isCurrent ? (downEventOf(self, events)?.id ?? null) : null;
  const role = leader === self ? 'self' : 'other';
  return {
    leader: isCurrent ? role : null,
    term,
    hasVoted: log.status?.hasVoted === true,
    isLeader: isCurrent && leader === self,
    isCurrent,
    ownDownId,
    isListedAsDown: ownDownId !== null,
    lastLossId: () => events.about({}).findLast(({ kind }) => kind === 'quorumLoss')?.id ?? 0,
    silentHosts: [...view.unhealthyHosts].map(([name, health]) => ({
      name,
      isDead: health === 'dead' && !view.links.has(name),
      hasAnnouncedShutdown: view.hostRecordOf(name)?.shutdown !== undefined,
    })),
  };
}
