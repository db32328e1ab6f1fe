/** The order of failovers. In each round the leader tries every VM of the dead hosts once, urgent VMs first. */

import { PRIORITY_WEIGHTS, type VmRules } from '../../ports/placement.ts';
import type { Outcome } from '../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import { FENCING_FAILED_CODE } from './host-fencer.ts';
import type { HostKnowledge } from './procedure.ts';
import { isStopping } from './restart/wanted.ts';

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
  /** The VM is slow to start. The round goes on, and the VM's `tried` comes later. */
  | { readonly type: 'slow'; readonly vm: string }
  | { readonly type: 'tried'; readonly vm: string; readonly outcome: Outcome<void> };

export type QueueEffect =
  /** Tries to restart the VM on another host. The outcome comes back as the input `tried`. */
  | { readonly type: 'failOver'; readonly vm: string }
  /** Sends a request to the log, so that the voters notice a dead leader. */
  | { readonly type: 'probeLeader' }
  | { readonly type: 'warn'; readonly vm: string; readonly obstacle: string };

type Phase = 'idle' | 'trying';

const TRANSITIONS: Transitions<Phase> = { idle: ['trying'], trying: ['idle'] };

/** A failed attempt to fence costs every host an entry in the log. */
const FENCE_RETRY_DELAY_ROUNDS = 5;

export class FailoverQueue {
  readonly #knowledge: HostKnowledge;
  readonly #priorityOf: (vm: string) => VmRules['priority'];
  readonly #phases = new PhaseMachine<Phase>('the failover queue', TRANSITIONS, 'idle');
  #vmsLeftInRound: string[] = [];
  #roundNumber = 0;
  /** The VM whose turn it is. */
  #currentVm: string | null = null;
  readonly #vmsWithSlowFailover = new Set<string>();
  /** The round from which each host that nobody could fence is tried again. */
  readonly #retryRoundByHost = new Map<string, number>();
  /** The last reason why each VM could not fail over, kept so that a reason is logged only once. */
  readonly #lastObstacleByVm = new Map<string, string>();

  constructor(knowledge: HostKnowledge, priorityOf: (vm: string) => VmRules['priority']) {
    this.#knowledge = knowledge;
    this.#priorityOf = priorityOf;
  }

  step(input: QueueInput): readonly QueueEffect[] {
    if (input.type === 'due') return this.#phases.is('idle') ? this.#beginRound(input) : [];
    if (input.type === 'slow') return this.#skipSlowVm(input.vm);
    const { vm, outcome } = input;
    if (this.#vmsWithSlowFailover.delete(vm)) return this.#warnOfNewObstacle(vm, outcome);
    this.#phases.enter('idle');
    const hasFencingFailed = !outcome.ok && outcome.error.code === FENCING_FAILED_CODE;
    const affectedVms = [vm, ...(hasFencingFailed ? this.#postponeHostOf(vm) : [])];
    return [
      ...affectedVms.flatMap((each) => this.#warnOfNewObstacle(each, outcome)),
      ...this.#failOverNextVm(),
    ];
  }

  #skipSlowVm(vm: string): readonly QueueEffect[] {
    if (!this.#phases.is('trying') || vm !== this.#currentVm) return [];
    this.#vmsWithSlowFailover.add(vm);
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
      (vm) => !isStopping(vm, this.#knowledge) && !this.#vmsWithSlowFailover.has(vm),
    );
    if (vms.length === 0) this.#lastObstacleByVm.clear();
    const weightOf = (vm: string): number => PRIORITY_WEIGHTS[this.#priorityOf(vm)];
    this.#roundNumber += 1;
    for (const [host, round] of this.#retryRoundByHost)
      if (round <= this.#roundNumber) this.#retryRoundByHost.delete(host);
    this.#vmsLeftInRound = vms
      .filter((vm) => !this.#needsFencing(vm) || !this.#retryRoundByHost.has(this.#ownerOf(vm)))
      .sort((a, b) => weightOf(b) - weightOf(a));
    return this.#failOverNextVm();
  }

  #failOverNextVm(): readonly QueueEffect[] {
    const vm = this.#vmsLeftInRound.shift();
    if (vm === undefined || this.#knowledge.group().leader !== this.#knowledge.self) return [];
    this.#phases.enter('trying');
    this.#currentVm = vm;
    return [{ type: 'failOver', vm }];
  }

  #warnOfNewObstacle(vm: string, outcome: Outcome<void>): readonly QueueEffect[] {
    if (outcome.ok || outcome.error.message === this.#lastObstacleByVm.get(vm)) return [];
    this.#lastObstacleByVm.set(vm, outcome.error.message);
    return [{ type: 'warn', vm, obstacle: outcome.error.message }];
  }
}
