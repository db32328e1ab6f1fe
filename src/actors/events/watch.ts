/**
 * The actor that reports what no command does: pauses, a lost quorum, and hosts that go down and
 * come back. It stores what the log does not have yet.
 */

import type { EventNote } from '../../ports/events.ts';
import type { RunEnd, RunEnding } from '../../ports/ownership/wanted.ts';
import type { Storage } from '../../ports/storage.ts';
import type { Departure, HostJournal } from '../../protocols/events/journal.ts';
import type { Moment } from '../../protocols/events/moment.ts';
import type { OverdueVm } from '../../protocols/events/pauses.ts';
import { PauseWatch } from '../../protocols/events/pauses.ts';
import { PresenceWatch } from '../../protocols/events/presence.ts';
import { QuorumWatch } from '../../protocols/events/quorum.ts';
import { END_REASONS } from '../../protocols/events/reasons.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { schedulePoll } from '../host/poll.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import type { ClusterEvents } from './cluster-events.ts';
import { clusterFactsOf, watchedVmsOf } from './facts.ts';
import { JournalStore } from './journal-store.ts';

/** How this host's VMs have ended, until the log knows. */
interface EndReports {
  readonly bootId: string;
  readonly pending: ReadonlyMap<string, RunEnd & { readonly event?: EventNote }>;
  add(vm: string, epoch: number, ending: RunEnding, reason: string): void;
}

export interface HistoryWatchDependencies {
  readonly self: string;
  readonly applied: AppliedLog;
  readonly view: NodeView;
  readonly events: ClusterEvents;
  readonly endReports: EndReports | null;
  readonly storage: Storage;
  /** What the agent before this one stored. */
  readonly journal: HostJournal | null;
  readonly electionMs: number;
  readonly overdueVms: () => ReadonlyMap<string, OverdueVm>;
}

type Message = { readonly type: 'poll' };
type Context = ActorContext<Message>;

const POLL_INTERVAL_US = 1_000_000;
const OUTAGE_MIN_MS = 5_000;
const OUTAGE_MIN_ELECTIONS = 5;

export function historyWatchActor(
  dependencies: HistoryWatchDependencies,
): SpawnOptions<HistoryWatch, Message> {
  return {
    name: 'history',
    // One waiting poll serves for all.
    mailboxLimit: 1,
    initialState: (context) => new HistoryWatch(dependencies, context),
    behavior: receive,
  };
}

class HistoryWatch {
  readonly #dependencies: HistoryWatchDependencies;
  readonly #bootId: string;
  readonly #pauses: PauseWatch;
  readonly #quorum: QuorumWatch;
  readonly #presence: PresenceWatch;
  readonly #store: JournalStore;

  constructor(dependencies: HistoryWatchDependencies, context: Context) {
    const { self, view, events, endReports, storage, journal, electionMs } = dependencies;
    this.#dependencies = dependencies;
    this.#bootId = endReports?.bootId ?? '';
    const now = this.#now(context);
    const outageMinMs = Math.max(OUTAGE_MIN_MS, OUTAGE_MIN_ELECTIONS * electionMs);
    this.#pauses = new PauseWatch(journal?.pauses ?? [], now.nowUs);
    this.#quorum = new QuorumWatch(journal, outageMinMs, now);
    this.#presence = new PresenceWatch(self, journal, this.#bootId, now);
    this.#store = new JournalStore(storage);
    const poll = context.listener<void>(() => ({ type: 'poll' }));
    events.lookNow = poll;
    context.effect(() => {
      // A pause may be over before the next poll.
      view.events$.subscribe((event) => {
        if (event.type === 'guest' && event.status?.migrationId === null) poll();
      });
      poll();
    });
  }

  receive(_: Message, context: Context): void {
    const { self, applied, view, events, overdueVms } = this.#dependencies;
    const now = this.#now(context);
    const overdue = overdueVms();
    const facts = clusterFactsOf(self, applied, view);
    const outages = this.#quorum.step(facts, now);
    const notes = [
      ...this.#presence.step(facts, now),
      // A single host has no quorum to lose.
      ...(outages.length > 0 && applied.machine.hosts.list().length > 1 ? outages : []),
      ...this.#pauses.step(watchedVmsOf(view, overdue), now),
    ];
    context.effect(() => {
      for (const note of notes) events.report(note);
      this.#explainUnwatchedEnds(overdue);
      events.outbox.send();
      this.#store.storeIfDue(this.#journalAt(now), now.nowUs);
    });
    schedulePoll(context, POLL_INTERVAL_US);
  }

  /** The guard still lists a VM that it killed before this agent started. */
  #explainUnwatchedEnds(overdue: ReadonlyMap<string, OverdueVm>): void {
    const { endReports, events } = this.#dependencies;
    const reason = END_REASONS.guardWithoutAgent;
    for (const [vm, { pastDeadlineMs, isParked }] of overdue) {
      const end = endReports?.pending.get(vm);
      if (end?.ending !== 'hostDown' || end.event?.reason || pastDeadlineMs < 0 || isParked)
        continue;
      endReports?.add(vm, end.epoch, 'hostDown', reason);
      events.report({ kind: 'kill', vm, epoch: end.epoch, reason });
    }
  }

  #journalAt({ atMs }: Moment): HostJournal {
    return {
      bootId: this.#bootId,
      aliveAtMs: atMs,
      departure: this.#departure(),
      outage: this.#quorum.outage,
      pauses: this.#pauses.openPauses,
      unsent: this.#dependencies.events.outbox.unsent,
    };
  }

  #departure(): Departure {
    const { view, events } = this.#dependencies;
    if (view.shutdownStage !== null && view.shutdownStage !== 'stoppingVms') return 'shutdown';
    return events.isAgentStopping ? 'agentStop' : 'none';
  }

  #now(context: Context): Moment {
    return { nowUs: context.nowUs(), atMs: this.#dependencies.events.nowMs() };
  }
}
