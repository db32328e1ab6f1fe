/** Reports each VM of this host whose storage hangs. */

import type { VmHostServices } from '../../ports/vms.ts';
import type { Outcome } from '../../util/errors.ts';
import { schedulePoll } from '../host/poll.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';
import type { FencingDependencies } from './fencing.ts';

interface StorageWatchDependencies
  extends Pick<FencingDependencies, 'warn'>,
    Required<Pick<VmHostServices, 'findHungStorage'>> {
  readonly view: NodeView;
}

type Message =
  | { readonly type: 'poll' }
  | { readonly type: 'looked'; readonly vm: string; readonly hang: Outcome<string | null> };

const ROUND_US = 5_000_000;

export function storageWatchActor(
  dependencies: StorageWatchDependencies,
): SpawnOptions<StorageWatch, Message> {
  return {
    name: 'storage-watch',
    mailboxLimit: 1,
    initialState: (context) => new StorageWatch(dependencies, context),
    behavior: receive,
  };
}

class StorageWatch {
  readonly #dependencies: StorageWatchDependencies;
  readonly #vmsBeingLookedAt = new Set<string>();
  readonly #hungVms = new Set<string>();
  #vmsLeftInRound: string[] = [];

  constructor(dependencies: StorageWatchDependencies, context: ActorContext<Message>) {
    this.#dependencies = dependencies;
    schedulePoll(context, ROUND_US);
  }

  receive(message: Message, context: ActorContext<Message>): void {
    const { view } = this.#dependencies;
    if (message.type === 'poll') this.#look(context);
    else this.#record(message.vm, message.hang, context);
    for (const vm of this.#hungVms) if (!view.guests.has(vm)) this.#hungVms.delete(vm);
    context.effect(() => view.problems.setAll('storageHangs', this.#hungVms));
  }

  /** One VM in each turn, because a look reads a file for each of its threads and descriptors. */
  #look(context: ActorContext<Message>): void {
    const { view, findHungStorage } = this.#dependencies;
    schedulePoll(context, Math.ceil(ROUND_US / Math.max(1, view.guests.size)));
    if (this.#vmsLeftInRound.length === 0) this.#vmsLeftInRound = [...view.guests.keys()];
    const vm = this.#vmsLeftInRound.shift() ?? '';
    const { kind, pid } = view.guests.get(vm) ?? {};
    if (kind === 'memory' || !pid || this.#vmsBeingLookedAt.has(vm)) return;
    this.#vmsBeingLookedAt.add(vm);
    const done = context.completion<string | null>((hang) => ({ type: 'looked', vm, hang }));
    context.effect(() => findHungStorage(pid, done));
  }

  #record(vm: string, hang: Outcome<string | null>, context: ActorContext<Message>): void {
    this.#vmsBeingLookedAt.delete(vm);
    if (!hang.ok) return;
    if (hang.value === null) return void this.#hungVms.delete(vm);
    if (this.#hungVms.has(vm)) return;
    this.#hungVms.add(vm);
    context.effect(() => this.#dependencies.warn({ vm }, `its storage hangs: ${hang.value}`));
  }
}
