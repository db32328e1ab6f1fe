/**
 * One host's guard and watchdog, as `ports/guard.ts` promises them and no better: answers come late,
 * calls fail after they took effect, and a process that will not die runs on until the reset.
 */
import {
  type Guard,
  type GuardedVm,
  NO_DEADLINE_US,
  type Watchdog,
} from '../../../src/ports/guard.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Copy } from '../journal.ts';
import type { Copies } from './copies.ts';

export interface GuardSite {
  readonly world: World;
  readonly copies: Copies;
  readonly isCalm: boolean;
  machine(host: SimHost): {
    readonly powerLosses: number;
    powerOff(forUs: number, silently: boolean): void;
  };
}

const PPM = 1_000_000;
/** Two hosts may drift in opposite directions, which nearly uses up the lease's allowance. */
const DRIFT_MAX_PPM = 45_000;
const REBOOT_US = 3_000_000;
const LATE_ANSWER_MAX_US = 800_000;

export class SimGuard implements Guard {
  /** How fast this host's clocks run. */
  readonly driftPpm: number;
  /** Until the next reset, no process dies when it is killed. */
  areVmsUnkillable = false;
  readonly #site: GuardSite;
  readonly #host: SimHost;
  readonly #graceMs: number;
  #vms: readonly GuardedVm[] = [];
  #isDead = false;

  constructor(site: GuardSite, host: SimHost, graceMs: number) {
    this.#site = site;
    this.#host = host;
    this.#graceMs = graceMs;
    this.driftPpm = (host.random('drift').below(3) - 1) * DRIFT_MAX_PPM;
  }

  get vms(): readonly GuardedVm[] {
    return this.#vms;
  }

  nowUs(): number {
    return Math.floor((this.#site.world.nowUs * (PPM + this.driftPpm)) / PPM);
  }

  list(done: Completion<readonly GuardedVm[]>): void {
    this.#host.after(200, 'guard', () => done(succeeded(this.#vms)));
  }

  watch(vms: readonly GuardedVm[], done: Completion<Watchdog>): void {
    const isLost = this.#isDead || this.#misbehaves(2);
    if (!isLost) this.#replaceList(vms);
    const lateUs = this.#misbehaves(5) ? this.#host.random('guard').below(LATE_ANSWER_MAX_US) : 0;
    const outcome =
      isLost || this.#misbehaves(2)
        ? failed(new DwcpError('ERR_DWCP_TIMEOUT', 'the guard does not answer'))
        : succeeded({ kind: 'hardware', graceMs: this.#graceMs } as const);
    this.#host.after(200 + lateUs, 'guard', () => done(outcome));
  }

  /** The guard dies and is not restarted, so nothing feeds the watchdog. */
  kill(): void {
    if (this.#vms.length === 0) return;
    this.#isDead = true;
    this.#resetWithinGrace(() => true);
  }

  losePower(): void {
    this.#vms = [];
    this.#isDead = false;
    this.areVmsUnkillable = false;
  }

  copyOf({ reference }: GuardedVm): Copy | undefined {
    return this.#site.copies.on(this.#host).find(({ process }) => process.pid === reference.pid);
  }

  #replaceList(vms: readonly GuardedVm[]): void {
    this.#vms = vms;
    const deadlinesUs = vms.flatMap(({ isParked, deadlineUs }) =>
      isParked || deadlineUs === NO_DEADLINE_US ? [] : deadlineUs,
    );
    for (const deadlineUs of new Set(deadlinesUs)) this.#at(deadlineUs, () => this.#killOverdue());
  }

  #killOverdue(): void {
    if (this.#isDead) return;
    for (const vm of this.#vms) {
      const copy = vm.isParked || this.nowUs() < vm.deadlineUs ? undefined : this.copyOf(vm);
      if (copy === undefined) continue;
      const willNotDie = this.#misbehaves(this.areVmsUnkillable ? 100 : 40);
      this.#site.world.sometimes('the guard killed a VM', !willNotDie);
      this.#site.world.sometimes('a VM would not die', willNotDie);
      if (willNotDie) this.#resetWithinGrace(() => copy.process.isAlive);
      else this.#site.copies.kill(copy);
    }
  }

  #resetWithinGrace(isStillNeeded: () => boolean): void {
    const machine = this.#site.machine(this.#host);
    const { powerLosses } = machine;
    this.#at(this.nowUs() + this.#graceMs * 1000, () => {
      if (machine.powerLosses === powerLosses && isStillNeeded()) machine.powerOff(REBOOT_US, true);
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
