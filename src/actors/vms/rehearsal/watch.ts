/** The actor that repeats the rehearsals: soon after a change in the cluster, and else every few seconds. */

import type { Clock } from '../../../ports/clock.ts';
import type { Ownership } from '../../../ports/group/ownership.ts';
import { VM_DEFINITION_PREFIX } from '../../../ports/ownership/types.ts';
import type { HostKnowledge } from '../../../protocols/vms/procedure.ts';
import type { Outcome } from '../../../util/errors.ts';
import { runSteps } from '../../../util/steps.ts';
import { schedulePoll } from '../../host/poll.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../../host/system.ts';
import type { NodeView } from '../../view/view.ts';
import type { Rehearsals } from './rehearsals.ts';

interface WatchDependencies {
  readonly clock: Clock;
  readonly knowledge: HostKnowledge;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly rehearsals: Rehearsals;
}

type Message =
  | { readonly type: 'poll' }
  | { readonly type: 'rehearsed'; readonly pauseUs: Outcome<number> };

const POLL_INTERVAL_US = 1_000_000;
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
  /** Infinite during a round. */
  #earliestUs = 0;
  #dueUs = 0;

  constructor(dependencies: WatchDependencies, context: ActorContext<Message>) {
    this.#dependencies = dependencies;
    schedulePoll(context, POLL_INTERVAL_US);
  }

  receive(message: Message, context: ActorContext<Message>): void {
    const nowUs = context.nowUs();
    if (message.type === 'rehearsed') {
      this.#earliestUs = nowUs + (message.pauseUs.ok ? message.pauseUs.value : 0);
      this.#dueUs = nowUs + REPEAT_INTERVAL_US;
      return;
    }
    schedulePoll(context, POLL_INTERVAL_US);
    const { clock, ownership, rehearsals } = this.#dependencies;
    // Without a quorum no host admits a VM, so the last verdicts say more than new ones would.
    const isCurrent = ownership.hasCaughtUp?.() !== false && ownership.group().leader !== null;
    if (nowUs < this.#earliestUs || !isCurrent) return;
    const inputs = this.#inputs();
    const hasChanged = inputs.some((each, at) => each !== this.#lastInputs[at]);
    if (!hasChanged && nowUs < this.#dueUs) return;
    this.#lastInputs = inputs;
    this.#earliestUs = Number.POSITIVE_INFINITY;
    const done = context.completion<number>((pauseUs) => ({ type: 'rehearsed', pauseUs }));
    context.effect(() => runSteps(clock, rehearsals.round(), done));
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
