/**
 * The actor that watches for dead hosts and expired leases. It runs the command that powers a dead
 * host off (fencing) and, on the leader, starts the failovers.
 */

import type { Fencing, VmHostServices } from '../../ports/vms.ts';
import { FailoverQueue, type QueueInput } from '../../protocols/vms/failover-queue.ts';
import type { HostFencer, HostFencerInput } from '../../protocols/vms/host-fencer.ts';
import type { FenceProof, HostKnowledge } from '../../protocols/vms/procedure.ts';
import type { LeaseExpiry } from '../../protocols/vms/protection/expiry.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import { schedulePoll } from '../host/poll.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';

export interface FencingDependencies extends Pick<VmHostServices, 'fence'> {
  readonly knowledge: HostKnowledge;
  readonly settings: Required<Fencing>;
  readonly fencer: HostFencer<FenceCompletion>;
  readonly leaseExpiry: LeaseExpiry;
  /** A host without fencing of its own asks the others. */
  readonly canAnyHostFence: () => boolean;
  readonly failOver: (vm: string, done: Completion<void>) => void;
  readonly catchUpLog: () => void;
  /** Tells all hosts why the VM has not started. */
  readonly publishStartBlocker: (vm: string, obstacle: string) => void;
  readonly warn: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

type FenceCompletion = Completion<FenceProof>;

export type FencingMessage =
  /**
   * Asks for proof that the owner of `vm` is powered off; `asker` receives the result. If the actor
   * refuses this message, the sender must call `asker` itself.
   */
  | { readonly type: 'prove'; readonly vm: string; readonly asker: FenceCompletion }
  | { readonly type: 'poll' | 'watchCommands' }
  | { readonly type: 'commandLate'; readonly run: number }
  | { readonly type: 'commandEnded'; readonly run: number; readonly outcome: Outcome<void> }
  | Extract<QueueInput, { readonly type: 'tried' | 'starting' }>;

type Context = ActorContext<FencingMessage>;

const POLL_INTERVAL_US = 1_000_000;
/**
 * The check interval while a fencing command runs, so that it is killed quickly if its host comes
 * back.
 */
const COMMAND_POLL_INTERVAL_US = 50_000;
const MAILBOX_LIMIT = 4_096;

export function deadHostFencingActor(
  dependencies: FencingDependencies,
): SpawnOptions<FencingActor, FencingMessage> {
  return {
    name: 'fencing',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new FencingActor(dependencies, context),
    behavior: receive,
    onStop: (actor) => actor.killFenceCommands(),
  };
}

class FencingActor {
  readonly #dependencies: FencingDependencies;
  readonly #failoverQueue: FailoverQueue;
  /** The kill function of each running command, by run number. */
  readonly #killFunctionByRunNumber = new Map<number, () => void>();

  constructor(dependencies: FencingDependencies, context: Context) {
    this.#dependencies = dependencies;
    this.#failoverQueue = new FailoverQueue(dependencies.knowledge);
    schedulePoll(context, POLL_INTERVAL_US);
  }

  receive(message: FencingMessage, context: Context): void {
    const nowUs = context.nowUs();
    switch (message.type) {
      case 'prove':
        return this.#stepFencer({ ...message, nowUs }, context);
      case 'poll':
        schedulePoll(context, POLL_INTERVAL_US);
        this.#stepFencer({ type: 'poll', nowUs }, context);
        this.#dependencies.leaseExpiry.poll(nowUs);
        return this.#beginDueFailovers(context);
      case 'watchCommands':
        if (this.#killFunctionByRunNumber.size > 0) scheduleCommandPoll(context);
        return this.#stepFencer({ type: 'poll', nowUs }, context);
      case 'commandLate':
        return this.#killFenceCommand(message.run, context);
      case 'commandEnded':
        this.#killFunctionByRunNumber.delete(message.run);
        context.cancelTimer(`command ${message.run}`);
        return this.#stepFencer({ ...message, nowUs }, context);
      case 'starting':
      case 'tried':
        return this.#stepFailoverQueue(message, context);
    }
  }

  /**
   * Kills the running fencing commands when the agent stops. A command that outlived its agent
   * could power a host off much later.
   */
  killFenceCommands(): void {
    for (const kill of this.#killFunctionByRunNumber.values()) kill();
  }

  #beginDueFailovers(context: Context): void {
    const { fencer, leaseExpiry, canAnyHostFence } = this.#dependencies;
    const hosts = fencer.hostsDueForFencing.filter(canAnyHostFence);
    // A target needs its own proof, and may have seen the last renewal one poll later.
    const expiredVms = leaseExpiry.expiredVms(POLL_INTERVAL_US);
    this.#stepFailoverQueue({ type: 'due', hosts, expiredVms }, context);
  }

  #stepFencer(input: HostFencerInput<FenceCompletion>, context: Context): void {
    for (const effect of this.#dependencies.fencer.step(input)) {
      if (effect.type === 'answer') context.effect(() => effect.asker(effect.outcome));
      else if (effect.type === 'killCommand') this.#killFenceCommand(effect.run, context);
      else this.#runFenceCommand(effect.run, effect.host, context);
    }
  }

  #runFenceCommand(run: number, host: string, context: Context): void {
    const { settings, fence, warn } = this.#dependencies;
    const deadlineUs = context.nowUs() + settings.timeoutMs * 1000;
    context.setTimer(`command ${run}`, deadlineUs, { type: 'commandLate', run });
    scheduleCommandPoll(context);
    const onCommandEnded = context.completion<void>((outcome) => ({
      type: 'commandEnded',
      run,
      outcome,
    }));
    context.effect(() => {
      warn({ audit: 'fencing', host }, `running the fencing command to power off ${host}`);
      this.#killFunctionByRunNumber.set(run, fence(host, onCommandEnded));
    });
  }

  #killFenceCommand(run: number, context: Context): void {
    context.effect(() => this.#killFunctionByRunNumber.get(run)?.());
  }

  #stepFailoverQueue(input: QueueInput, context: Context): void {
    const { failOver, catchUpLog, warn, publishStartBlocker } = this.#dependencies;
    for (const effect of this.#failoverQueue.step(input)) {
      if (effect.type === 'probeLeader') context.effect(catchUpLog);
      else if (effect.type === 'warn') {
        const { vm } = effect;
        const message = `cannot fail over from its dead host: ${effect.obstacle}`;
        context.effect(() => warn({ vm }, message));
        context.effect(() => publishStartBlocker(vm, effect.obstacle));
      } else {
        const { vm } = effect;
        const onAttemptDone = context.completion<void>((outcome) => ({
          type: 'tried',
          vm,
          outcome,
        }));
        context.effect(() => failOver(vm, onAttemptDone));
      }
    }
  }
}

function scheduleCommandPoll(context: Context): void {
  context.setTimer('watch', context.nowUs() + COMMAND_POLL_INTERVAL_US, { type: 'watchCommands' });
}
