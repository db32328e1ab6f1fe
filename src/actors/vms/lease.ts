/** The actor that holds this host's lease: it performs the effects of `LeaseHolder`. */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guard, GuardedVm, WatchAnswer, Watchdog } from '../../ports/guard.ts';
import type { OwnershipAnswer } from '../../ports/ownership/types.ts';
import type { OverdueVm } from '../../protocols/events/pauses.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import {
  type HolderEffect,
  type HolderInput,
  LeaseHolder,
} from '../../protocols/vms/protection/holder.ts';
import type { LocalVm } from '../../protocols/vms/protection/leased-vms.ts';
import { type Completion, type Outcome, succeeded } from '../../util/errors.ts';
import { tellOrFail } from '../calls.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import { schedulePoll } from '../host/poll.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorHost, ActorRef } from '../host/system.ts';
import type { NodeMessage } from '../node/messages.ts';
import type { NodeView } from '../view/view.ts';
import type { FencingDependencies } from './fencing.ts';
import type { FailoverSuspender } from './suspension.ts';
import type { UnregisterGate } from './unregister-gate.ts';

export interface LeaseDependencies extends Pick<FencingDependencies, 'warn'> {
  readonly knowledge: HostKnowledge;
  readonly bootCount: number;
  readonly guard: Guard;
  readonly ownership: Ownership;
  readonly node: ActorRef<NodeMessage>;
  readonly view: NodeView;
  readonly suspender: FailoverSuspender;
  readonly unregisterGate: UnregisterGate;
  readonly events: Pick<ClusterEvents, 'lookNow'>;
}

type WithoutTime<Input> = Input extends unknown ? Omit<Input, 'nowUs'> : never;

export type LeaseMessage =
  | WithoutTime<Exclude<HolderInput, { readonly type: 'release' | 'abandon' }>>
  /** Completes once the guard has dropped the VM. */
  | { readonly type: 'abandon'; readonly vm: string; readonly done: Completion<void> }
  | { readonly type: 'list'; readonly attempt: number }
  | { readonly type: 'listFailed'; readonly attempt: number }
  /** Ends the lease before the agent stops, or else parks the VMs. Always succeeds. */
  | { readonly type: 'release'; readonly done: Completion<void> };

type Context = ActorContext<LeaseMessage>;

const IDLE_POLL_INTERVAL_US = 1_000_000;
const LIST_ATTEMPTS_MAX = 5;
const LIST_RETRY_US = 300_000;
const POLLS_PER_LEASE = 40;
const POLL_INTERVAL_MAX_US = 500_000;
const PARKED_TEXT = 'the VM is paused, because this host cannot renew its lease';
const NOT_PARKED_TEXT = 'the VM could not be paused, and is frozen unless the lease is renewed';
const UNPARKED_TEXT = 'the VM no longer waits for the lease';

export interface SpawnedLease {
  readonly actor: ActorRef<LeaseMessage>;
  /** Whether the lease has run out for the VM, so that the guard may have killed it. */
  readonly isOverdue: (vm: string) => boolean;
  readonly overdueVms: () => ReadonlyMap<string, OverdueVm>;
}

export function spawnLease(host: ActorHost, dependencies: LeaseDependencies): SpawnedLease {
  const { knowledge, bootCount, guard, ownership, view } = dependencies;
  const holder = new LeaseHolder({
    ...knowledge,
    bootCount,
    hasBegun: () => ownership.hasCaughtUp?.() !== false,
    localVms: () => localVmsOf(view),
  });
  const actor = host.spawn<LeaseActor, LeaseMessage>({
    name: 'lease',
    mailboxLimit: 16,
    initialState: (context) => new LeaseActor(dependencies, holder, context),
    behavior: receive,
  });
  return {
    actor,
    isOverdue: (vm) => holder.isOverdue(vm, guard.nowUs()),
    overdueVms: () => holder.overdueVms(guard.nowUs()),
  };
}

class LeaseActor {
  readonly #dependencies: LeaseDependencies;
  readonly #holder: LeaseHolder;
  readonly #lastTextByVm = new Map<string, string>();
  readonly #releaseWaiters: Completion<void>[] = [];
  readonly #abandonWaiters: Completion<void>[] = [];

  constructor(dependencies: LeaseDependencies, holder: LeaseHolder, context: Context) {
    this.#dependencies = dependencies;
    this.#holder = holder;
    const { knowledge, view } = dependencies;
    // A VM that has just started or arrived is covered at once, not at the next poll.
    const poll = context.listener<null>(() => ({ type: 'poll' }));
    context.effect(() =>
      view.events$.subscribe((event) => {
        if (event.type === 'guest' && knowledge.isProtected(event.guest)) poll(null);
      }),
    );
    this.#askForInheritedVms(1, context);
  }

  receive(message: LeaseMessage, context: Context): void {
    const { guard, knowledge, suspender, unregisterGate } = this.#dependencies;
    if (message.type === 'list') return this.#askForInheritedVms(message.attempt, context);
    if (message.type === 'listFailed')
      return context.setTimer('list', context.nowUs() + LIST_RETRY_US, {
        ...message,
        type: 'list',
      });
    if (message.type === 'release') this.#releaseWaiters.push(message.done);
    if (message.type === 'abandon') this.#abandonWaiters.push(message.done);
    if (message.type === 'watched') this.#showGuard(message.outcome, context);
    for (const effect of this.#holder.step({ ...message, nowUs: guard.nowUs() }))
      this.#perform(effect, context);
    context.effect(() =>
      unregisterGate.update((vm, epoch) => this.#holder.mayBeGuarded(vm, epoch)),
    );
    // A pause may be over, or this agent gone, before the history's next poll.
    if (this.#holder.overdueVms(guard.nowUs()).size > 0)
      context.effect(() => this.#dependencies.events.lookNow());
    if (this.#holder.isReleased)
      for (const done of this.#releaseWaiters.splice(0))
        context.effect(() => done(succeeded(undefined)));
    if (message.type === 'poll') context.effect(() => suspender.reportPresenceIfAway());
    if (this.#holder.isGuardCurrent)
      for (const done of this.#abandonWaiters.splice(0))
        context.effect(() => done(succeeded(undefined)));
    if (this.#holder.isIdle) this.#lastTextByVm.clear();
    const leaseUs = knowledge.settings()['failover.leaseMs'] * 1000;
    const intervalUs = this.#holder.isIdle
      ? IDLE_POLL_INTERVAL_US
      : Math.min(POLL_INTERVAL_MAX_US, Math.round(leaseUs / POLLS_PER_LEASE));
    schedulePoll(context, intervalUs);
  }

  /** A guard that is just being restarted refuses for a moment. */
  #askForInheritedVms(attempt: number, context: Context): void {
    const done = context.completion<readonly GuardedVm[]>((listed) =>
      listed.ok || attempt === LIST_ATTEMPTS_MAX
        ? { type: 'inherited', vms: listed.ok ? listed.value : [] }
        : { type: 'listFailed', attempt: attempt + 1 },
    );
    context.effect(() => this.#dependencies.guard.list(done));
  }

  #showGuard(outcome: Outcome<Watchdog>, context: Context): void {
    const { view, warn } = this.#dependencies;
    if (view.guard !== null && summaryOf(view.guard) === summaryOf(outcome)) return;
    view.guard = outcome;
    context.effect(() => {
      view.onReportChanged();
      if (!outcome.ok) warn({ hint: outcome.error.hint }, outcome.error.message);
    });
  }

  /** Parking and resuming are retried, and would repeat their failures. */
  #logOnce(vm: string, text: string): void {
    if (this.#lastTextByVm.get(vm) !== text) this.#dependencies.warn({ vm }, text);
    this.#lastTextByVm.set(vm, text);
  }

  #perform(effect: HolderEffect, context: Context): void {
    const { guard, ownership, node } = this.#dependencies;
    switch (effect.type) {
      case 'watch': {
        const done = context.completion<WatchAnswer>((outcome) => ({ type: 'watched', outcome }));
        return context.effect(() => guard.watch(effect.vms, done));
      }
      case 'renew': {
        const done = context.completion<OwnershipAnswer>((answer) => ({
          type: 'renewed',
          isCommitted: answer.ok && answer.value.ok,
        }));
        return context.effect(() => ownership.propose([effect.command], null, done));
      }
      case 'park': {
        const { vm, attempt } = effect;
        const answer = context.completion<void>(({ ok }) => ({
          type: 'parked',
          attempt,
          isConfirmed: ok,
        }));
        const done: Completion<void> = (parked) => {
          this.#logOnce(
            vm,
            parked.ok ? PARKED_TEXT : `${NOT_PARKED_TEXT}: ${parked.error.message}`,
          );
          answer(parked);
        };
        return context.effect(() => tellOrFail(node, { type: 'park', guestName: vm, done }, done));
      }
      case 'unpark': {
        const { vm } = effect;
        const answer = context.completion<void>(({ ok }) =>
          ok ? { type: 'poll' } : { type: 'unparkFailed', vm },
        );
        const done: Completion<void> = (resumed) => {
          this.#logOnce(vm, resumed.ok ? UNPARKED_TEXT : resumed.error.message);
          answer(resumed);
        };
        return context.effect(() =>
          tellOrFail(node, { type: 'unpark', guestName: vm, done }, done),
        );
      }
    }
  }
}

function localVmsOf(view: NodeView): readonly LocalVm[] {
  return [...view.guests.values()].flatMap(({ name, epoch }) => {
    const reference = view.processByVm.get(name);
    return reference === undefined ? [] : { reference, epoch };
  });
}

function summaryOf(guard: Outcome<Watchdog>): string {
  return guard.ok ? guard.value.kind : guard.error.message;
}
