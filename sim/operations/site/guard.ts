/**
 * One host's guard and watchdog, as `ports/guard.ts` promises them and no better: answers come late,
 * calls fail after they took effect, and a process that can be neither frozen nor killed runs on
 * until the reset.
 */
import {
  type Guard,
  type GuardedVm,
  NO_DEADLINE_US,
  type WatchAnswer,
} from '../../../src/ports/guard.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { SimAgents } from '../../agents/agents.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import type { GuestProcess } from '../../hypervisor/guest-process.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Copy, Journal } from '../journal.ts';
import type { Copies } from './copies.ts';
import { type GuardPowers, OverdueVm } from './overdue-vm.ts';

export interface GuardSite {
  readonly world: World;
  readonly agents: SimAgents;
  readonly journal: Journal;
  readonly copies: Copies;
  readonly isCalm: boolean;
  machine(host: SimHost): {
    readonly powerLosses: number;
    powerOff(forUs: number, silently: boolean): void;
  };
}

export interface GuardOptions extends Pick<GuardPowers, 'canBlock'> {
  readonly graceMs: number;
}

const PPM = 1_000_000;
/** Two hosts may drift in opposite directions, which nearly uses up the lease's allowance. */
const DRIFT_MAX_PPM = 45_000;
const REBOOT_US = 3_000_000;
const LATE_ANSWER_MAX_US = 800_000;

export class SimGuard implements Guard {
  /** How fast this host's clocks run. */
  readonly driftPpm: number;
  /** Until the next reset, no process can be frozen or killed. */
  areVmsUnkillable = false;
  readonly #site: GuardSite;
  readonly #host: SimHost;
  readonly #options: GuardOptions;
  /** The listed processes that have passed a deadline, with that deadline. */
  readonly #overdue = new Map<GuestProcess, { vm: OverdueVm; deadlineUs: number }>();
  /** The processes that were dead when they were renewed after a deadline. */
  readonly #renewedDead = new WeakSet<GuestProcess>();
  #vms: readonly GuardedVm[] = [];
  #isDead = false;

  constructor(site: GuardSite, host: SimHost, options: GuardOptions) {
    this.#site = site;
    this.#host = host;
    this.#options = options;
    this.driftPpm = (host.random('drift').below(3) - 1) * DRIFT_MAX_PPM;
  }

  get vms(): readonly GuardedVm[] {
    return this.#vms;
  }

  nowUs(): number {
    return Math.floor((this.#site.world.nowUs * (PPM + this.driftPpm)) / PPM);
  }

  list(done: Completion<readonly GuardedVm[]>): void {
    const isAnyFrozen = [...this.#overdue.values()].some(({ vm }) => vm.isFrozen);
    this.#site.world.sometimes('a new agent found a frozen VM', isAnyFrozen);
    this.#host.after(200, 'guard', () => done(succeeded(this.#vms)));
  }

  watch(vms: readonly GuardedVm[], done: Completion<WatchAnswer>): void {
    const isLost = this.#isDead || this.#misbehaves(2);
    if (!isLost) this.#replaceList(vms);
    const lateUs = this.#misbehaves(5) ? this.#host.random('guard').below(LATE_ANSWER_MAX_US) : 0;
    const outcome =
      isLost || this.#misbehaves(2)
        ? failed(new DwcpError('ERR_DWCP_TIMEOUT', 'the guard does not answer'))
        : succeeded(this.#answer());
    this.#host.after(200 + lateUs, 'guard', () => done(outcome));
  }

  /** The guard dies and is not restarted, so nothing feeds the watchdog. */
  kill(): void {
    if (this.#vms.length === 0) return;
    this.#isDead = true;
    this.#after(1, () => this.#reset());
  }

  losePower(): void {
    this.#vms = [];
    this.#overdue.clear();
    this.#isDead = false;
    this.areVmsUnkillable = false;
  }

  copyOf({ reference }: GuardedVm): Copy | undefined {
    return this.#site.copies.on(this.#host).find(({ process }) => process.pid === reference.pid);
  }

  /** Also a process that has exited. */
  processOf({ reference }: GuardedVm): GuestProcess | undefined {
    const { processes } = this.#site.agents.guests(this.#host);
    return [...processes.values()].find(({ pid }) => pid === reference.pid);
  }

  #answer(): WatchAnswer {
    const { writers } = storageOf(this.#host).link;
    const endingVms = this.#vms.flatMap((vm) => {
      const process = this.processOf(vm);
      const isEnding = process && this.#renewedDead.has(process) && writers.has(process);
      return isEnding ? vm.reference : [];
    });
    this.#site.world.sometimes("a dead VM's writes outlasted its renewal", endingVms.length > 0);
    return { kind: 'hardware', graceMs: this.#options.graceMs, endingVms };
  }

  #replaceList(vms: readonly GuardedVm[]): void {
    this.#vms = vms;
    for (const [process, { vm, deadlineUs }] of this.#overdue) {
      const listed = vms.find((each) => this.processOf(each) === process);
      if (listed === undefined) vm.lose();
      else if (vm.isFrozen && listed.isParked && vm.isFlushed) vm.release();
      else if (listed.deadlineUs > Math.max(deadlineUs, this.nowUs())) {
        const hasLeft = listed.deadlineUs === NO_DEADLINE_US && process.isAlive;
        this.#site.world.sometimes('a frozen VM left the lease', hasLeft);
        this.#site.journal.record('thawing', this.#host, { ...listed, process });
        if (!process.isAlive) this.#renewedDead.add(process);
        vm.release();
      } else continue;
      this.#overdue.delete(process);
    }
    const deadlinesUs = vms.flatMap(({ isParked, deadlineUs }) =>
      isParked || deadlineUs === NO_DEADLINE_US ? [] : deadlineUs,
    );
    for (const deadlineUs of new Set(deadlinesUs)) this.#at(deadlineUs, () => this.#stopOverdue());
  }

  #stopOverdue(): void {
    if (this.#isDead) return;
    for (const listed of this.#vms) {
      const { isParked, deadlineUs } = listed;
      const process = isParked || this.nowUs() < deadlineUs ? undefined : this.processOf(listed);
      if (process === undefined || this.#overdue.has(process)) continue;
      if (process.isAlive && this.#misbehaves(this.areVmsUnkillable ? 100 : 15)) {
        this.#site.world.sometimes('a VM would not die');
        this.#after(1, () => this.#reset());
      } else {
        const vm = new OverdueVm(this.#powers(), process, !this.#misbehaves(10));
        this.#overdue.set(process, { vm, deadlineUs });
      }
    }
  }

  #powers(): GuardPowers {
    const { world, copies } = this.#site;
    return {
      world,
      link: storageOf(this.#host).link,
      canBlock: this.#options.canBlock,
      isActive: () => !this.#isDead,
      after: (graces, run) => this.#after(graces, run),
      kill: (process) => {
        const copy = copies.on(this.#host).find((each) => each.process === process);
        if (copy !== undefined) copies.kill(copy);
      },
      reset: () => this.#reset(),
    };
  }

  #reset(): void {
    this.#site.machine(this.#host).powerOff(REBOOT_US, true);
  }

  /** Runs after that fraction of the grace period, unless the host has been reset by then. */
  #after(graces: number, run: () => void): void {
    const machine = this.#site.machine(this.#host);
    const { powerLosses } = machine;
    this.#at(this.nowUs() + graces * this.#options.graceMs * 1000, () => {
      if (machine.powerLosses === powerLosses) run();
    });
  }

  #at(guardUs: number, run: () => void): void {
    const { world } = this.#site;
    const atUs = Math.max(world.nowUs, Math.ceil((guardUs * PPM) / (PPM + this.driftPpm)));
    world.schedule(atUs, 'guard', this.#host.name, null, run);
  }

  #misbehaves(percent: number): boolean {
    return !this.#site.isCalm && this.#host.random('guard').below(100) < percent;
  }
}
