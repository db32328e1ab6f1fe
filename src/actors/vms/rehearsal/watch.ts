/** The actor that repeats the rehearsals: right after a change in the cluster, and else every few seconds. */

import type { Clock } from '../../../ports/clock.ts';
import type { Ownership } from '../../../ports/group/ownership.ts';
import { VM_DEFINITION_PREFIX } from '../../../ports/ownership/types.ts';
import type { HostKnowledge } from '../../../protocols/vms/procedure.ts';
import type { Outcome } from '../../../util/errors.ts';
import { runSteps } from '../../../util/steps.ts';
import type { AppliedLog } from '../../consensus/applied-log.ts';
import { schedulePoll } from '../../host/poll.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../../host/system.ts';
import type { NodeView } from '../../view/view.ts';
import { PAUSE_PER_COMPUTING_TIME, type Rehearsals } from './rehearsals.ts';

interface WatchDependencies {
  readonly clock: Clock;
  readonly applied: Pick<AppliedLog, 'entryListeners'>;
  readonly knowledge: HostKnowledge;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly rehearsals: Rehearsals;
}

type Message =
  | { readonly type: 'poll' | 'entryApplied' | 'look' }
  | { readonly type: 'rehearsed'; readonly pauseUs: Outcome<number> };

type Context = ActorContext<Message>;

const POLL_INTERVAL_US = 1_000_000;
/** One look serves all entries of a command. */
const LOOK_DELAY_US = 50_000;
/** Quiet time counts towards later pauses, so that a few changes in a row all show at once. */
const SAVED_PAUSE_US_MAX = 15_000_000;
/** No log tells of a deleted disc, or of a network that went down. */
const REPEAT_INTERVAL_US = 4_000_000;

export function rehearsalWatchActor(
  dependencies: WatchDependencies,
): SpawnOptions<RehearsalWatch, Message> {
  return {
    name: 'rehearsals',
    mailboxLimit: 1,
    initialState: (context) => new RehearsalWatch(dependencies, context),
    behavior: receive,
  };
}

class RehearsalWatch {
  readonly #dependencies: WatchDependencies;
  #lastInputs: readonly unknown[] = [];
  #isRehearsing = false;
  #isLookScheduled = false;
  /** When the pauses that the rounds have earned are over. */
  #earliestUs = Number.NEGATIVE_INFINITY;
  #dueUs = 0;

  constructor(dependencies: WatchDependencies, context: Context) {
    this.#dependencies = dependencies;
    const onEntry = context.listener<void>(() => ({ type: 'entryApplied' }));
    dependencies.applied.entryListeners.push(() => {
      if (!this.#isLookScheduled) onEntry();
    });
    schedulePoll(context, POLL_INTERVAL_US);
  }

  receive(message: Message, context: Context): void {
    const nowUs = context.nowUs();
    switch (message.type) {
      case 'entryApplied':
        this.#isLookScheduled = true;
        return context.setTimer('look', nowUs + LOOK_DELAY_US, { type: 'look' });
      case 'look':
        this.#isLookScheduled = false;
        break;
      case 'poll':
        schedulePoll(context, POLL_INTERVAL_US);
        break;
      case 'rehearsed':
        this.#isRehearsing = false;
        this.#dueUs = nowUs + REPEAT_INTERVAL_US;
        this.#addPause(message.pauseUs.ok ? message.pauseUs.value : POLL_INTERVAL_US, nowUs);
    }
    this.#rehearseIfDue(context);
  }

  #rehearseIfDue(context: Context): void {
    const { clock, ownership, rehearsals } = this.#dependencies;
    const nowUs = context.nowUs();
    if (this.#isRehearsing || nowUs < this.#earliestUs) return;
    // Without a quorum no host admits a VM, so the last verdicts say more than new ones would.
    if (ownership.hasCaughtUp?.() === false || ownership.group().leader === null) return;
    const inputsUs = clock.nowUs();
    const inputs = this.#inputs();
    this.#addPause((clock.nowUs() - inputsUs) * PAUSE_PER_COMPUTING_TIME, nowUs);
    const hasChanged = inputs.some((each, at) => each !== this.#lastInputs[at]);
    if (!hasChanged && nowUs < this.#dueUs) return;
    this.#lastInputs = inputs;
    this.#isRehearsing = true;
    const done = context.completion<number>((pauseUs) => ({ type: 'rehearsed', pauseUs }));
    context.effect(() => runSteps(clock, rehearsals.round(), done));
  }

  #addPause(pauseUs: number, nowUs: number): void {
    this.#earliestUs = Math.max(this.#earliestUs, nowUs - SAVED_PAUSE_US_MAX) + pauseUs;
  }

  /** Each stays the same value until what it stands for changes. */
  #inputs(): readonly unknown[] {
    const { knowledge, view } = this.#dependencies;
    const log = knowledge.log();
    return [
      log.list(),
      log.documents.withPrefix(VM_DEFINITION_PREFIX),
      knowledge.rules(),
      view.links.size,
      view.unhealthyHosts.size,
    ];
  }
}
