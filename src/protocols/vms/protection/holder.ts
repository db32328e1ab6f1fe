/**
 * Holds this host's lease. The guard learns of a VM before a renewal lists it, and forgets it only
 * once the log no longer covers it. A deadline counts from the sending of a committed renewal, and a
 * VM is parked shortly before it. A VM that has ended stays until its writes have ended too.
 */

import { type GuardedVm, NO_DEADLINE_US, type WatchAnswer } from '../../../ports/guard.ts';
import type { RenewCommand } from '../../../ports/ownership/host-lease.ts';
import type { Outcome } from '../../../util/errors.ts';
import type { OverdueVm } from '../../events/pauses.ts';
import type { HostKnowledge } from '../procedure.ts';
import { GuardList } from './guard-list.ts';
import { LeasedVm } from './leased-vm.ts';
import { type CoverageKnowledge, isAmong, LeasedVms } from './leased-vms.ts';

export interface HolderKnowledge extends CoverageKnowledge, Pick<HostKnowledge, 'settings'> {
  readonly bootCount: number;
  /** The log has recorded this agent's start, which ended the lease of the agent before it. */
  readonly hasBegun: () => boolean;
}

/** `nowUs` is the guard's time. */
export type HolderInput = { readonly nowUs: number } & (
  | { readonly type: 'poll' }
  /** What an earlier agent has left with the guard. Nothing is renewed before this. */
  | { readonly type: 'inherited'; readonly vms: readonly GuardedVm[] }
  | { readonly type: 'watched'; readonly outcome: Outcome<WatchAnswer> }
  | { readonly type: 'renewed'; readonly isCommitted: boolean }
  | { readonly type: 'parked'; readonly attempt: number; readonly isConfirmed: boolean }
  | { readonly type: 'unparkFailed'; readonly vm: string }
  /** The parked VM's process never runs or writes again, and is about to be thawed and saved. */
  | { readonly type: 'abandon'; readonly vm: string }
  /** The agent is about to stop. */
  | { readonly type: 'release' }
);

export type HolderEffect =
  | { readonly type: 'watch'; readonly vms: readonly GuardedVm[] }
  | { readonly type: 'renew'; readonly command: RenewCommand }
  | { readonly type: 'park'; readonly vm: string; readonly attempt: number }
  | { readonly type: 'unpark'; readonly vm: string };

interface Renewal {
  readonly sentUs: number;
  readonly leaseUs: number;
  readonly vms: ReadonlySet<LeasedVm>;
}

const RENEWALS_PER_LEASE = 8;
/** An agent that stops waits this long for the log, and then parks its VMs instead. */
const RELEASE_TIMEOUT_US = 3_000_000;

export class LeaseHolder {
  readonly #knowledge: HolderKnowledge;
  readonly #guard = new GuardList();
  readonly #vms: LeasedVms;
  #nowUs = 0;
  #hasInherited = false;
  #releasedAtUs: number | null = null;
  #parkCount = 0;
  #sequence = 0;
  #lastRenewal: Renewal | null = null;
  #isRenewing = false;

  constructor(knowledge: HolderKnowledge) {
    this.#knowledge = knowledge;
    this.#vms = new LeasedVms(knowledge, () => this.#guard.onChanged());
  }

  get isIdle(): boolean {
    return this.#vms.all.length === 0 && this.#guard.isIdle;
  }

  /** The guard has confirmed the current list. */
  get isGuardCurrent(): boolean {
    return this.#hasInherited && this.#guard.watchdog !== null;
  }

  /** After `release`: nothing more can be done for the VMs. */
  get isReleased(): boolean {
    const isSettled = (vm: LeasedVm): boolean =>
      vm.phases.is('parked', 'leaving') || vm.hasFailedToPark;
    // A guard that is just restarting still has its deadlines, so a failed call is repeated.
    const isRetryOver = this.#guard.isIdle || this.#isReleaseOverdue();
    const isGuardTold = this.#hasInherited && this.#guard.isAnswered && isRetryOver;
    const areVmsSettled = this.#isReleaseOverdue() && this.#vms.all.every(isSettled);
    return (
      this.#releasedAtUs !== null && isGuardTold && (this.#vms.all.length === 0 || areVmsSettled)
    );
  }

  /** Whether the VM's time has run out, so that the guard may be what ended it. */
  isOverdue(name: string, nowUs: number): boolean {
    const vm = this.#vms.get(name);
    if (vm === undefined) return false;
    if (vm.isHeld || vm.mayHavePendingWrites) return true;
    return !vm.phases.is('leaving') && !vm.mayRunAt(nowUs);
  }

  /** Whether the guard may still have that run of the VM, and so may have writes of it. */
  mayBeGuarded(name: string, epoch: number): boolean {
    const vm = this.#vms.get(name);
    return !this.#hasInherited || (vm !== undefined && (vm.epoch ?? epoch) === epoch);
  }

  /** For the history. */
  overdueVms(nowUs: number): ReadonlyMap<string, OverdueVm> {
    const overdue = new Map<string, OverdueVm>();
    for (const { name, phases, deadlineUs } of this.#vms.all) {
      if (phases.is('new') || !this.isOverdue(name, nowUs)) continue;
      const pastDeadlineMs = Math.floor((nowUs - deadlineUs) / 1000);
      overdue.set(name, { pastDeadlineMs, isParked: phases.is('parked') });
    }
    return overdue;
  }

  step(input: HolderInput): readonly HolderEffect[] {
    this.#nowUs = input.nowUs;
    const effects = this.#receive(input);
    if (!this.#hasInherited) return effects;
    for (const vm of this.#vms.all) vm.mayHavePendingWrites ||= vm.isDueAt(this.#nowUs);
    if (this.#knowledge.hasBegun()) this.#vms.update();
    return [...effects, ...this.#parkOverdueVms(), ...this.#watchIfDue(), ...this.#renewIfDue()];
  }

  #receive(input: HolderInput): readonly HolderEffect[] {
    switch (input.type) {
      case 'poll':
        return this.#retryFailedParks();
      case 'inherited':
        return this.#inherit(input.vms);
      case 'watched':
        return this.#onWatched(input.outcome);
      case 'renewed':
        this.#isRenewing = false;
        if (input.isCommitted) this.#onRenewed();
        return [];
      case 'parked':
        this.#onParked(input.attempt, input.isConfirmed);
        return [];
      case 'unparkFailed': {
        // It is tried again after the next renewal.
        const phases = this.#vms.get(input.vm)?.phases;
        if (phases?.is('running')) phases.enter('resuming');
        return [];
      }
      case 'abandon': {
        const vm = this.#vms.get(input.vm);
        if (vm !== undefined) this.#vms.remove(vm);
        return [];
      }
      case 'release':
        this.#releasedAtUs ??= this.#nowUs;
        this.#vms.release();
        return [];
    }
  }

  /** A parked VM is parked again, so that this agent holds it too. */
  #inherit(entries: readonly GuardedVm[]): readonly HolderEffect[] {
    this.#hasInherited = true;
    const leaseUs = this.#leaseUs();
    return entries.flatMap(({ reference, deadlineUs, isParked }) => {
      const vm = new LeasedVm(reference, null);
      vm.phases.enter('running');
      this.#vms.add(vm);
      if (deadlineUs === NO_DEADLINE_US) vm.leave();
      else vm.extend(deadlineUs - leaseUs, leaseUs);
      if (!isParked) return [];
      vm.phases.enter('parked');
      return this.#park(vm);
    });
  }

  #parkOverdueVms(): readonly HolderEffect[] {
    return this.#vms.all
      .filter((vm) => vm.phases.is('running', 'resuming') && !this.#mayRun(vm))
      .flatMap((vm) => this.#park(vm));
  }

  /** That includes an inherited VM that had not answered this agent yet. */
  #retryFailedParks(): readonly HolderEffect[] {
    return this.#vms.all
      .filter((vm) => vm.hasFailedToPark)
      .filter(
        (vm) => vm.phases.is('parked') || (vm.phases.is('parking') && this.#nowUs < vm.deadlineUs),
      )
      .flatMap((vm) => this.#park(vm));
  }

  #mayRun(vm: LeasedVm): boolean {
    return vm.mayRunAt(this.#nowUs) && !this.#isReleaseOverdue();
  }

  #isReleaseOverdue(): boolean {
    return this.#releasedAtUs !== null && this.#nowUs - this.#releasedAtUs >= RELEASE_TIMEOUT_US;
  }

  /** The node knows VMs by name, so a later process of the VM must not be asked. */
  #park(vm: LeasedVm): readonly HolderEffect[] {
    if (!vm.phases.is('parking', 'parked')) vm.phases.enter('parking');
    vm.hasFailedToPark = this.#knowledge
      .localVms()
      .some(({ reference }) => reference.name === vm.name && !vm.isProcess(reference));
    if (vm.hasFailedToPark) return [];
    this.#parkCount += 1;
    vm.parkAttempt = this.#parkCount;
    return [{ type: 'park', vm: vm.name, attempt: vm.parkAttempt }];
  }

  #onParked(attempt: number, isConfirmed: boolean): void {
    const vm = this.#vms.all.find(({ parkAttempt }) => parkAttempt === attempt);
    if (vm === undefined) return;
    vm.parkAttempt = null;
    vm.hasFailedToPark = !isConfirmed;
    if (!isConfirmed || !vm.phases.is('parking')) return;
    vm.phases.enter('parked');
    this.#guard.onChanged();
  }

  #watchIfDue(): readonly HolderEffect[] {
    const { all } = this.#vms;
    const newVms = all.filter((vm) => vm.phases.is('new'));
    if (newVms.some((vm) => !vm.mayRunAt(this.#nowUs))) this.#guard.refresh();
    if (!this.#guard.beginCallIfDue(all, this.#nowUs)) return [];
    for (const vm of newVms) vm.extend(this.#nowUs, this.#leaseUs());
    return [{ type: 'watch', vms: all.map((vm) => vm.guardEntry) }];
  }

  /** Only now may a VM resume, because the guard kills one that thaws while its list says parked. */
  #onWatched(outcome: Outcome<WatchAnswer>): readonly HolderEffect[] {
    const vms = this.#guard.onAnswer(outcome, this.#nowUs, this.#sequence > 0);
    return vms.flatMap((vm) => {
      if (vm.phases.is('leaving') && vm.mayHavePendingWrites) return [];
      const { isHeld } = vm;
      if (vm.phases.is('leaving')) this.#vms.remove(vm);
      else if (vm.phases.is('resuming') && this.#mayRun(vm)) vm.phases.enter('running');
      else return [];
      return isHeld ? { type: 'unpark', vm: vm.name } : [];
    });
  }

  /** There is one renewal at a time. Without a quorum it waits, and is then soon followed by a fresh one. */
  #renewIfDue(): readonly HolderEffect[] {
    const { self: host, bootCount, hasBegun } = this.#knowledge;
    if (this.#isRenewing || this.#vms.all.length === 0 || !hasBegun()) return [];
    const wantedVms = this.#vms.wantedVms();
    const vms = this.#vms.all.filter((vm) => vm.isGuarded && isAmong(vm, wantedVms));
    const { watchdog } = this.#guard;
    // Only the end of the lease needs no guard.
    if ((watchdog === null && wantedVms.size > 0) || !this.#isRenewalDue(vms)) return [];
    for (const vm of vms) if (vm.phases.is('new')) vm.phases.enter('running');
    const leaseUs = this.#leaseUs();
    this.#lastRenewal = { sentUs: this.#nowUs, leaseUs, vms: new Set(vms) };
    this.#isRenewing = true;
    this.#sequence += 1;
    // After the setting was lowered, the guard still has a later deadline than this renewal gives.
    const longestUs = Math.max(leaseUs, ...vms.map((vm) => vm.deadlineUs - this.#nowUs));
    const expiryMs = Math.ceil(longestUs / 1000) + (watchdog?.graceMs ?? 0);
    const runs = vms.map(({ name, epoch }) => ({ vm: name, epoch: epoch ?? 0 }));
    const command = { host, bootCount, sequence: this.#sequence, expiryMs, vms: runs };
    return [{ type: 'renew', command: { type: 'renew', ...command } }];
  }

  #isRenewalDue(vms: readonly LeasedVm[]): boolean {
    const last = this.#lastRenewal;
    if (last === null || this.#nowUs >= last.sentUs + last.leaseUs / RENEWALS_PER_LEASE)
      return true;
    return vms.length !== last.vms.size || vms.some((vm) => !last.vms.has(vm));
  }

  /** The log is applied up to the renewal, so it shows every claim that came first. */
  #onRenewed(): void {
    const renewal = this.#lastRenewal;
    if (renewal === null) return;
    for (const vm of this.#vms.all) {
      if (vm.phases.is('new', 'leaving') || !this.#vms.owns(vm)) continue;
      if (renewal.vms.has(vm)) this.#extend(vm, renewal);
      else this.#vms.leave(vm);
    }
  }

  #extend(vm: LeasedVm, { sentUs, leaseUs }: Renewal): void {
    vm.extend(sentUs, leaseUs);
    this.#guard.onChanged();
    if (!vm.phases.is('parking', 'parked') || !this.#mayRun(vm)) return;
    vm.phases.enter('resuming');
    vm.parkAttempt = null;
    vm.hasFailedToPark = false;
  }

  #leaseUs(): number {
    return this.#knowledge.settings()['failover.leaseMs'] * 1000;
  }
}
