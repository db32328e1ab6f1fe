/**
 * The order of failovers. In each round the leader tries every VM of the dead hosts once, urgent VMs
 * first. They are placed one after another, so that each counts those before it, and boot side by side.
 */

import type { Outcome } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import { startObstacleText } from './errors.ts';
import { FENCING_FAILED_CODE } from './host-fencer.ts';
import type { HostKnowledge } from './procedure.ts';
import { isStopping, isStopUnfinished } from './restart/wanted.ts';
import { inOrderOfUrgency } from './urgency.ts';

export type QueueInput =
  /**
   * Starts a round of failovers for the VMs of `hosts`, which have been dead for long enough, and for
   * the VMs whose lease has expired. Ignored while a round is running.
   */
  | {
      readonly type: 'due';
      readonly hosts: readonly string[];
      readonly expiredVms?: readonly string[];
    }
  /**
   * The VM's target counts it as starting. The round goes on, and the VM's `tried` comes later. A
   * repetition means that the VM is slow to start.
   */
  | { readonly type: 'starting'; readonly vm: string }
  | { readonly type: 'tried'; readonly vm: string; readonly outcome: Outcome<void> };

export type QueueEffect =
  /** Tries to restart the VM on another host. The outcome comes back as the input `tried`. */
  | { readonly type: 'failOver'; readonly vm: string }
  /** Sends a request to the log, so that the voters notice a dead leader. */
  | { readonly type: 'probeLeader' }
  | { readonly type: 'warn'; readonly vm: string; readonly obstacle: string };

/** `waiting` is for one of the boots to end. */
type Phase = 'idle' | 'placing' | 'waiting';

const TRANSITIONS: Transitions<Phase> = {
  idle: ['placing', 'waiting'],
  placing: ['idle'],
  waiting: ['idle'],
};

/** More boots at once would only slow the urgent VMs down. A slow one does not count, since it may hang. */
const CONCURRENT_BOOTS_MAX = 8;
/** A failed attempt to fence costs every host an entry in the log. */
const FENCE_RETRY_DELAY_ROUNDS = 5;

export class FailoverQueue {
  readonly #knowledge: HostKnowledge;
  readonly #phases = new PhaseMachine<Phase>('the failover queue', TRANSITIONS, 'idle');
  #vmsLeftInRound: string[] = [];
  #roundNumber = 0;
  /** The VM whose turn it is. */
  #currentVm: string | null = null;
  readonly #paceByStartingVm = new Map<string, 'usual' | 'slow'>();
  /** The round from which each host that nobody could fence is tried again. */
  readonly #retryRoundByHost = new Map<string, number>();
  /** The last reason why each VM could not fail over, kept so that a reason is logged only once. */
  readonly #lastObstacleByVm = new Map<string, string>();

  constructor(knowledge: HostKnowledge) {
    this.#knowledge = knowledge;
  }

  step(input: QueueInput): readonly QueueEffect[] {
    if (input.type === 'due') return this.#phases.is('idle') ? this.#beginRound(input) : [];
    if (input.type === 'starting') return this.#onStarting(input.vm);
    const { vm, outcome } = input;
    if (this.#paceByStartingVm.delete(vm))
      return [...this.#warnOfNewObstacle(vm, outcome), ...this.#continueFrom('waiting')];
    const hasFencingFailed = !outcome.ok && outcome.error.code === FENCING_FAILED_CODE;
    const affectedVms = [vm, ...(hasFencingFailed ? this.#postponeHostOf(vm) : [])];
    return [
      ...affectedVms.flatMap((each) => this.#warnOfNewObstacle(each, outcome)),
      ...this.#continueFrom('placing'),
    ];
  }

  #onStarting(vm: string): readonly QueueEffect[] {
    if (this.#paceByStartingVm.has(vm)) {
      this.#paceByStartingVm.set(vm, 'slow');
      return this.#continueFrom('waiting');
    }
    if (!this.#phases.is('placing') || vm !== this.#currentVm) return [];
    this.#paceByStartingVm.set(vm, 'usual');
    return this.#continueFrom('placing');
  }

  #continueFrom(phase: Phase): readonly QueueEffect[] {
    if (!this.#phases.is(phase)) return [];
    this.#phases.enter('idle');
    return this.#failOverNextVm();
  }

  /** Returns the other VMs of that host, which leave this round. */
  #postponeHostOf(vm: string): readonly string[] {
    const host = this.#ownerOf(vm);
    const waits = (each: string): boolean =>
      this.#ownerOf(each) === host && this.#needsFencing(each);
    const others = this.#vmsLeftInRound.filter(waits);
    this.#vmsLeftInRound = this.#vmsLeftInRound.filter((each) => !waits(each));
    this.#retryRoundByHost.set(host, this.#roundNumber + FENCE_RETRY_DELAY_ROUNDS);
    return others;
  }

  #needsNewOwner(vm: string): boolean {
    return !isStopping(vm, this.#knowledge) || isStopUnfinished(vm, this.#knowledge);
  }

  #needsFencing(vm: string): boolean {
    return this.#knowledge.expiredRenewalOf(vm) === null;
  }

  #ownerOf(vm: string): string {
    return this.#knowledge.log().get(vm)?.owner ?? '';
  }

  #beginRound({ hosts, expiredVms = [] }: QueueInput & { type: 'due' }): readonly QueueEffect[] {
    // If the leader itself is dead, send a request to the log to trigger its replacement. An idle
    // PBFT cluster does not replace a dead primary, and only the primary starts failovers.
    const { leader } = this.#knowledge.group();
    if (leader !== null && this.#knowledge.deadHosts().includes(leader))
      return [{ type: 'probeLeader' }];
    const entries = hosts.length === 0 ? [] : this.#knowledge.log().list();
    const vmsToFence = hosts.flatMap((host) => entries.filter(({ owner }) => owner === host));
    const vms = [...new Set([...expiredVms, ...vmsToFence.map(({ vm }) => vm)])].filter(
      (vm) => this.#needsNewOwner(vm) && !this.#paceByStartingVm.has(vm),
    );
    if (vms.length === 0) this.#lastObstacleByVm.clear();
    this.#roundNumber += 1;
    for (const [host, round] of this.#retryRoundByHost)
      if (round <= this.#roundNumber) this.#retryRoundByHost.delete(host);
    this.#vmsLeftInRound = inOrderOfUrgency(vms, this.#knowledge).filter(
      (vm) => !this.#needsFencing(vm) || !this.#retryRoundByHost.has(this.#ownerOf(vm)),
    );
    return this.#failOverNextVm();
  }

  #failOverNextVm(): readonly QueueEffect[] {
    const boots = [...this.#paceByStartingVm.values()].filter((pace) => pace === 'usual');
    if (boots.length >= CONCURRENT_BOOTS_MAX) {
      this.#phases.enter('waiting');
      return [];
    }
    const vm = this.#vmsLeftInRound.shift();
    if (vm === undefined || this.#knowledge.group().leader !== this.#knowledge.self) return [];
    this.#phases.enter('placing');
    this.#currentVm = vm;
    return [{ type: 'failOver', vm }];
  }

  #warnOfNewObstacle(vm: string, outcome: Outcome<void>): readonly QueueEffect[] {
    if (outcome.ok || outcome.error.message === this.#lastObstacleByVm.get(vm)) return [];
    this.#lastObstacleByVm.set(vm, outcome.error.message);
    return [{ type: 'warn', vm, obstacle: startObstacleText(outcome.error) }];
  }
}
