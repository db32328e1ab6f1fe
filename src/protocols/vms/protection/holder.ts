/**
 * Holds this host's lease. The guard learns of a VM before a renewal lists it, and forgets it only
 * once the log no longer covers it. A deadline counts from the sending of a committed renewal, and a
 * VM is parked shortly before it.
 */

import type { GuardedVm, Watchdog } from '../../../ports/guard.ts';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { RenewCommand } from '../../../ports/ownership/host-lease.ts';
import type { Outcome } from '../../../util/errors.ts';
import type { HostKnowledge } from '../procedure.ts';
import { LeasedVm } from './leased-vm.ts';

export interface HolderKnowledge
  extends Pick<
    HostKnowledge,
    'self' | 'log' | 'group' | 'settings' | 'isProtected' | 'isShuttingDown'
  > {
  readonly bootCount: number;
  /** The log has recorded this agent's start, which ended the lease of the agent before it. */
  readonly hasBegun: () => boolean;
  /** The processes that this agent manages. */
  readonly localVms: () => readonly LocalVm[];
}

export interface LocalVm {
  readonly reference: GuestReference;
  readonly epoch: number;
}

/** `nowUs` is the guard's time. */
export type HolderInput = { readonly nowUs: number } & (
  | { readonly type: 'poll' }
  /** What an earlier agent has left with the guard. Nothing is renewed before this. */
  | { readonly type: 'inherited'; readonly vms: readonly GuardedVm[] }
  | { readonly type: 'watched'; readonly outcome: Outcome<Watchdog> }
  | { readonly type: 'renewed'; readonly isCommitted: boolean }
  | { readonly type: 'parked'; readonly attempt: number; readonly isConfirmed: boolean }
  | { readonly type: 'unparkFailed'; readonly vm: string }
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
const GUARD_RETRY_US = 1_000_000;
/** An agent that stops waits this long for the log, and then parks its VMs instead. */
const RELEASE_TIMEOUT_US = 3_000_000;

export class LeaseHolder {
  readonly #knowledge: HolderKnowledge;
  readonly #vms = new Map<string, LeasedVm>();
  #nowUs = 0;
  #hasInherited = false;
  #releasedAtUs: number | null = null;
  #parkCount = 0;
  #sequence = 0;
  #lastRenewal: Renewal | null = null;
  #isRenewing = false;
  /** Null unless the guard has answered its last call with a success. */
  #watchdog: Watchdog | null = null;
  /** When to send the guard its list. Null while it has the current one. */
  #watchDueUs: number | null = null;
  /** The VMs of the call to the guard that is under way. */
  #watchedVms: readonly LeasedVm[] | null = null;

  constructor(knowledge: HolderKnowledge) {
    this.#knowledge = knowledge;
  }

  get isIdle(): boolean {
    return this.#vms.size === 0 && this.#watchDueUs === null;
  }

  /** After `release`: nothing more can be done for the VMs. */
  get isReleased(): boolean {
    const isSettled = (vm: LeasedVm): boolean => vm.phases.is('parked') || vm.hasFailedToPark;
    // A guard that is just restarting still has its deadlines, so a failed call is repeated.
    const isWatchDue = this.#isReleaseOverdue()
      ? this.#watchDueUs === 0
      : this.#watchDueUs !== null;
    const isGuardTold = this.#hasInherited && this.#watchedVms === null && !isWatchDue;
    const areVmsSettled = this.#isReleaseOverdue() && [...this.#vms.values()].every(isSettled);
    return this.#releasedAtUs !== null && isGuardTold && (this.#vms.size === 0 || areVmsSettled);
  }

  /** Whether the VM's time has run out, so that the guard may be what ended it. */
  isOverdue(name: string, nowUs: number): boolean {
    const vm = this.#vms.get(name);
    return vm !== undefined && (vm.isHeld || !vm.mayRunAt(nowUs));
  }

  step(input: HolderInput): readonly HolderEffect[] {
    this.#nowUs = input.nowUs;
    const effects = this.#receive(input);
    if (!this.#hasInherited) return effects;
    this.#updateList();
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
      case 'release':
        this.#releasedAtUs ??= this.#nowUs;
        return [];
    }
  }

  /** A parked VM is parked again, so that this agent holds it too. */
  #inherit(entries: readonly GuardedVm[]): readonly HolderEffect[] {
    this.#hasInherited = true;
    const leaseUs = this.#leaseUs();
    return entries.flatMap(({ reference, deadlineUs, isParked }) => {
      const vm = new LeasedVm(reference, null);
      vm.extend(deadlineUs - leaseUs, leaseUs);
      vm.phases.enter('running');
      this.#add(vm);
      if (!isParked) return [];
      vm.phases.enter('parked');
      return this.#park(vm);
    });
  }

  #add(vm: LeasedVm): void {
    this.#vms.set(vm.name, vm);
    this.#watchDueUs = 0;
  }

  #remove(vm: LeasedVm): void {
    this.#vms.delete(vm.name);
    this.#watchDueUs = 0;
  }

  /** Without a leader a new VM waits, because its first renewal could only get it parked. */
  #updateList(): void {
    const { hasBegun, group, log, self } = this.#knowledge;
    if (!hasBegun()) return;
    const wantedVms = this.#wantedVms();
    for (const vm of this.#vms.values()) {
      const entry = log().get(vm.name);
      if (entry?.owner === self) vm.epoch ??= entry.epoch;
      const isNeeded = vm.phases.is('new') ? isAmong(vm, wantedVms) : this.#owns(vm);
      if (isNeeded || vm.phases.is('leaving')) continue;
      // After a takeover the VM stays held until the node has killed it.
      if (vm.isHeld && this.#hasMigratedAway(vm)) this.#leave(vm);
      else this.#remove(vm);
    }
    if (group().leader === null) return;
    for (const [name, { reference, epoch }] of wantedVms)
      if (!this.#vms.has(name)) this.#add(new LeasedVm(reference, epoch));
  }

  #wantedVms(): ReadonlyMap<string, LocalVm> {
    const { localVms, isProtected, isShuttingDown, log, self } = this.#knowledge;
    // The last hosts of a cluster that shuts down lose their quorum before their guests are done.
    if (this.#releasedAtUs !== null || isShuttingDown()) return new Map();
    const vms = localVms().filter(({ reference: { name }, epoch }) => {
      const entry = log().get(name);
      return entry?.owner === self && entry.epoch === epoch && isProtected(name);
    });
    return new Map(vms.map((vm) => [vm.reference.name, vm]));
  }

  #owns({ name, epoch }: LeasedVm): boolean {
    const entry = this.#knowledge.log().get(name);
    return entry?.owner === this.#knowledge.self && entry.epoch === epoch;
  }

  /** If so, the migration decides what becomes of the process. */
  #hasMigratedAway({ name, epoch }: LeasedVm): boolean {
    const entry = this.#knowledge.log().get(name);
    const isNextEpoch = epoch === null || entry?.epoch === epoch + 1;
    return isNextEpoch && entry?.by.type === 'migrated' && entry.by.from === this.#knowledge.self;
  }

  #leave(vm: LeasedVm): void {
    vm.phases.enter('leaving');
    this.#watchDueUs = 0;
  }

  #parkOverdueVms(): readonly HolderEffect[] {
    return [...this.#vms.values()]
      .filter((vm) => vm.phases.is('running', 'resuming') && !this.#mayRun(vm))
      .flatMap((vm) => this.#park(vm));
  }

  /** That includes an inherited VM that had not answered this agent yet. */
  #retryFailedParks(): readonly HolderEffect[] {
    return [...this.#vms.values()]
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
    const vm = [...this.#vms.values()].find(({ parkAttempt }) => parkAttempt === attempt);
    if (vm === undefined) return;
    vm.parkAttempt = null;
    vm.hasFailedToPark = !isConfirmed;
    if (!isConfirmed || !vm.phases.is('parking')) return;
    vm.phases.enter('parked');
    this.#watchDueUs = 0;
  }

  #watchIfDue(): readonly HolderEffect[] {
    const newVms = [...this.#vms.values()].filter((vm) => vm.phases.is('new'));
    if (newVms.some((vm) => !vm.mayRunAt(this.#nowUs))) this.#watchDueUs ??= 0;
    if (this.#watchedVms !== null || this.#watchDueUs === null || this.#nowUs < this.#watchDueUs)
      return [];
    this.#watchDueUs = null;
    this.#watchedVms = [...this.#vms.values()];
    const vms = this.#watchedVms.filter((vm) => !vm.phases.is('leaving'));
    for (const vm of newVms) vm.extend(this.#nowUs, this.#leaseUs());
    return [{ type: 'watch', vms: vms.map((vm) => vm.guardEntry) }];
  }

  #onWatched(outcome: Outcome<Watchdog>): readonly HolderEffect[] {
    const vms = this.#watchedVms ?? [];
    this.#watchedVms = null;
    this.#watchdog = outcome.ok ? outcome.value : null;
    if (!outcome.ok) {
      // A guard that was never reached needs no empty list.
      if (vms.length > 0 || this.#sequence > 0) this.#watchDueUs ??= this.#nowUs + GUARD_RETRY_US;
      return [];
    }
    for (const vm of vms) vm.isGuarded = true;
    // The guard kills a VM that thaws while its list says parked.
    if (this.#watchDueUs !== null) return [];
    return vms.flatMap((vm) => {
      if (vm.phases.is('leaving')) this.#vms.delete(vm.name);
      else if (vm.phases.is('resuming') && this.#mayRun(vm)) vm.phases.enter('running');
      else return [];
      return { type: 'unpark', vm: vm.name };
    });
  }

  /** There is one renewal at a time. Without a quorum it waits, and is then soon followed by a fresh one. */
  #renewIfDue(): readonly HolderEffect[] {
    const { self: host, bootCount, hasBegun } = this.#knowledge;
    if (this.#isRenewing || this.#vms.size === 0 || !hasBegun()) return [];
    const wantedVms = this.#wantedVms();
    const vms = [...this.#vms.values()].filter((vm) => vm.isGuarded && isAmong(vm, wantedVms));
    const isGuardCurrent = this.#watchedVms === null && this.#watchDueUs === null;
    const watchdog = isGuardCurrent ? this.#watchdog : null;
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
    for (const vm of this.#vms.values()) {
      if (vm.phases.is('new', 'leaving') || !this.#owns(vm)) continue;
      if (renewal.vms.has(vm)) this.#extend(vm, renewal);
      else if (vm.isHeld) this.#leave(vm);
      else this.#remove(vm);
    }
  }

  #extend(vm: LeasedVm, { sentUs, leaseUs }: Renewal): void {
    vm.extend(sentUs, leaseUs);
    this.#watchDueUs = 0;
    if (!vm.phases.is('parking', 'parked') || !this.#mayRun(vm)) return;
    vm.phases.enter('resuming');
    vm.parkAttempt = null;
    vm.hasFailedToPark = false;
  }

  #leaseUs(): number {
    return this.#knowledge.settings()['failover.leaseMs'] * 1000;
  }
}

function isAmong(vm: LeasedVm, vms: ReadonlyMap<string, LocalVm>): boolean {
  const other = vms.get(vm.name);
  return other !== undefined && vm.isProcess(other.reference) && other.epoch === vm.epoch;
}
