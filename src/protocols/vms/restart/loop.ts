/**
 * The loop that works towards the wanted states, one VM at a time. The host on which a VM ended
 * restarts it, or the leader if that host is gone. Each attempt is an ordinary start, so the log
 * refuses it while the VM's last process may still exist.
 */

import type { RunEnd } from '../../../ports/ownership/wanted.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import type { HostKnowledge } from '../procedure.ts';
import { urgencyOf } from '../urgency.ts';
import { endedVms, isRestartWanted, lastRunEnd, mayRestartElsewhere } from './wanted.ts';

export interface AttemptResult {
  readonly type: 'tried';
  readonly vm: string;
  /** Null if no host was found. */
  readonly host: string | null;
  readonly error: DwcpError | null;
}

/** The VM is slow to start. The loop goes on, and the VM's `tried` comes later. */
export interface SlowVmStartInput {
  readonly type: 'slow';
  readonly vm: string;
}

export type LoopInput = { readonly nowUs: number } & (
  | { readonly type: 'poll' }
  | SlowVmStartInput
  | AttemptResult
);

export type LoopEffect =
  /** Both restarts are answered by `tried`. */
  | { readonly type: 'restartHere'; readonly vm: string }
  | {
      readonly type: 'restartElsewhere';
      readonly vm: string;
      readonly failedHosts: readonly string[];
    }
  | { readonly type: 'giveUp'; readonly vm: string; readonly epoch: number }
  | { readonly type: 'waits'; readonly vm: string; readonly error: DwcpError };

interface RestartAttempts {
  readonly end: RunEnd;
  dueUs: number;
  backoffUs: number;
  /** The hosts that could not boot the VM in this round. */
  failedHosts: readonly string[];
  /** It waits until the other VMs that are due have had theirs. */
  hasHadTurn: boolean;
}

type Phase = 'discoveringPeers' | 'idle' | 'trying';

const TRANSITIONS: Transitions<Phase> = {
  discoveringPeers: ['idle'],
  idle: ['trying'],
  trying: ['idle'],
};

export const CRASHES_PER_WINDOW_MAX = 5;
const CRASH_WINDOW_US = 600_000_000;
const INITIAL_BACKOFF_US = 1_000_000;
const BACKOFF_MAX_US = 30_000_000;
const MOUNT_BACKOFF_MAX_US = 5_000_000;
const PEER_DISCOVERY_WAIT_US = 15_000_000;

export class RestartLoop {
  readonly #knowledge: HostKnowledge;
  readonly #startedUs: number;
  readonly #phases = new PhaseMachine<Phase>('the restart loop', TRANSITIONS, 'discoveringPeers');
  readonly #attemptsByVm = new Map<string, RestartAttempts>();
  readonly #lastFailureByVm = new Map<string, DwcpError>();
  /** The VM whose turn it is. */
  #currentVm: string | null = null;
  readonly #slowStartingVms = new Set<string>();
  #recentCrashes: { readonly vm: string; readonly epoch: number; readonly atUs: number }[] = [];

  constructor(knowledge: HostKnowledge, nowUs: number) {
    this.#knowledge = knowledge;
    this.#startedUs = nowUs;
  }

  /** The last failure of each VM that this host is trying to restart. */
  get lastFailureByVm(): ReadonlyMap<string, DwcpError> {
    return this.#lastFailureByVm;
  }

  step(input: LoopInput): readonly LoopEffect[] {
    const { nowUs } = input;
    if (this.#phases.is('discoveringPeers') && this.#hasDiscoveredPeers(nowUs))
      this.#phases.enter('idle');
    const giveUpEffects = this.#refreshRestartSchedule(nowUs);
    if (input.type === 'slow') this.#skipSlowVm(input.vm);
    const failures = input.type === 'tried' ? this.#onAttemptResult(input, nowUs) : [];
    return [...giveUpEffects, ...failures, ...this.#restartNextDueVm(nowUs)];
  }

  /**
   * Hosts that missed a forced recovery and return together may have their old quorum. The wait
   * lets them reach a survivor, which stops them, before they start a VM that now runs there.
   */
  #hasDiscoveredPeers(nowUs: number): boolean {
    const { self, log, isLinkUpTo } = this.#knowledge;
    const isSelfOrLinked = ({ host }: { readonly host: string }): boolean =>
      host === self || isLinkUpTo(host);
    return (
      nowUs - this.#startedUs >= PEER_DISCOVERY_WAIT_US || log().hosts.list().every(isSelfOrLinked)
    );
  }

  #refreshRestartSchedule(nowUs: number): readonly LoopEffect[] {
    const deadHosts = this.#knowledge.deadHosts();
    for (const [vm, { end }] of this.#attemptsByVm) {
      if (this.#runEndToRestartHere(vm, deadHosts)?.epoch === end.epoch) continue;
      this.#attemptsByVm.delete(vm);
      this.#lastFailureByVm.delete(vm);
    }
    return endedVms(this.#knowledge).flatMap((vm) => {
      const end = this.#attemptsByVm.has(vm) ? null : this.#runEndToRestartHere(vm, deadHosts);
      return end === null ? [] : this.#scheduleRestart(vm, end, nowUs);
    });
  }

  /** The end of the VM's last run, if it is up to this host to restart it. */
  #runEndToRestartHere(vm: string, deadHosts: readonly string[]): RunEnd | null {
    const knowledge = this.#knowledge;
    const end =
      isRestartWanted(vm, knowledge) && !knowledge.hasProcess(vm)
        ? lastRunEnd(vm, knowledge)
        : null;
    if (end === null || end.host === knowledge.self) return end;
    const isLastHostGone = deadHosts.includes(end.host) || !knowledge.log().hosts.has(end.host);
    // A VM that a dead host still owns needs fencing first.
    const hasNoDeadOwner = !deadHosts.includes(knowledge.log().get(vm)?.owner ?? '');
    const isLeader = knowledge.group().leader === knowledge.self;
    return isLastHostGone && hasNoDeadOwner && isLeader && mayRestartElsewhere(vm, knowledge)
      ? end
      : null;
  }

  #scheduleRestart(vm: string, end: RunEnd, nowUs: number): readonly LoopEffect[] {
    const { epoch, ending, host } = end;
    const isOwnCrash = ending === 'crashed' && host === this.#knowledge.self;
    const recentCrashCount = isOwnCrash ? this.#recordAndCountCrashes(vm, epoch, nowUs) : 0;
    if (recentCrashCount >= CRASHES_PER_WINDOW_MAX) {
      this.#recentCrashes = this.#recentCrashes.filter((crash) => crash.vm !== vm);
      return [{ type: 'giveUp', vm, epoch }];
    }
    const dueUs =
      nowUs + (recentCrashCount === 0 ? 0 : INITIAL_BACKOFF_US * 2 ** (recentCrashCount - 1));
    this.#attemptsByVm.set(vm, {
      end,
      dueUs,
      backoffUs: INITIAL_BACKOFF_US,
      failedHosts: [],
      hasHadTurn: false,
    });
    return [];
  }

  #recordAndCountCrashes(vm: string, epoch: number, nowUs: number): number {
    const recent = this.#recentCrashes.filter(({ atUs }) => nowUs - atUs < CRASH_WINDOW_US);
    const isNew = !recent.some((crash) => crash.vm === vm && crash.epoch === epoch);
    this.#recentCrashes = isNew ? [...recent, { vm, epoch, atUs: nowUs }] : recent;
    return this.#recentCrashes.filter((crash) => crash.vm === vm).length;
  }

  #restartNextDueVm(nowUs: number): readonly LoopEffect[] {
    const knowledge = this.#knowledge;
    if (!this.#phases.is('idle') || knowledge.isShuttingDown()) return [];
    const next = this.#takeNextTurn(nowUs);
    if (next === undefined) return [];
    const [vm, { end, failedHosts }] = next;
    this.#phases.enter('trying');
    this.#currentVm = vm;
    const shouldRestartHere =
      end.host === knowledge.self &&
      (failedHosts.length === 0 || !mayRestartElsewhere(vm, knowledge));
    return [
      shouldRestartHere
        ? { type: 'restartHere', vm }
        : { type: 'restartElsewhere', vm, failedHosts },
    ];
  }

  /** Urgent VMs go first, but only once in a round, or their slow failures could starve the others. */
  #takeNextTurn(nowUs: number): readonly [string, RestartAttempts] | undefined {
    const knowledge = this.#knowledge;
    const due = [...this.#attemptsByVm].filter(
      ([vm, { dueUs }]) =>
        dueUs <= nowUs && !knowledge.isStartingOrAdopting(vm) && !this.#slowStartingVms.has(vm),
    );
    if (due.every(([, { hasHadTurn }]) => hasHadTurn))
      for (const attempts of this.#attemptsByVm.values()) attempts.hasHadTurn = false;
    const [next] = due
      .filter(([, { hasHadTurn }]) => !hasHadTurn)
      .sort(
        ([vmA, a], [vmB, b]) =>
          urgencyOf(vmB, knowledge) - urgencyOf(vmA, knowledge) || a.dueUs - b.dueUs,
      );
    if (next !== undefined) next[1].hasHadTurn = true;
    return next;
  }

  #skipSlowVm(vm: string): void {
    if (!this.#phases.is('trying') || vm !== this.#currentVm) return;
    this.#slowStartingVms.add(vm);
    this.#phases.enter('idle');
  }

  #onAttemptResult({ vm, host, error }: AttemptResult, nowUs: number): readonly LoopEffect[] {
    if (!this.#slowStartingVms.delete(vm)) this.#phases.enter('idle');
    const attempts = this.#attemptsByVm.get(vm);
    if (attempts === undefined) return [];
    const hasTriedAllHosts = host === null && attempts.failedHosts.length > 0;
    attempts.failedHosts =
      host === null || error === null ? [] : [...new Set([...attempts.failedHosts, host])];
    // That every host has had its turn says less than the last host's failure.
    if (hasTriedAllHosts) return [];
    const backoffMaxUs =
      error?.code === 'ERR_DWCP_NOT_MOUNTED' ? MOUNT_BACKOFF_MAX_US : BACKOFF_MAX_US;
    attempts.backoffUs = Math.min(backoffMaxUs, 2 * attempts.backoffUs);
    attempts.dueUs = Math.max(attempts.dueUs, nowUs + attempts.backoffUs);
    if (error === null || error.message === this.#lastFailureByVm.get(vm)?.message) return [];
    this.#lastFailureByVm.set(vm, error);
    return [{ type: 'waits', vm, error }];
  }
}
