/**
 * Damages a page just before an agent reads the RAM to compare it, and plays the operator who
 * resolves a difference.
 *
 * - At a destination, while the VM still runs on its source: the page must be repaired.
 * - In the frozen source, while the VM runs on its destination: the VM must be paused. The operator
 *   resumes it only once it is, so a VM that runs on never settles.
 */
import type { DifferenceDecision } from '../../src/api.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { SimHost, World } from '../world/world.ts';
import type { SimAgents } from './agents.ts';

const EARLY_DAMAGE_PERMYRIAD = 1_500;
const LATE_DAMAGE_PERMYRIAD = 1_000;
const OPERATOR_EVERY_US = 400_000;

const PROBE_BY_DECISION = {
  resume: 'a VM that arrived different was resumed',
  discardCopy: 'a kept copy was discarded',
} as const;
export const DAMAGED_RAM_PROBES: readonly string[] = [
  'a page was damaged at the destination',
  ...Object.values(PROBE_BY_DECISION),
];

export class DamagedRam {
  readonly #world: World;
  readonly #agents: SimAgents;
  /** For each damaged source, the VM's name and host. */
  readonly #damagedSources = new Set<string>();
  /** The VMs that may be paused for a difference. A crash can lose the mark that says so. */
  readonly #differentVms = new Set<string>();
  #hasOperator = false;

  constructor(world: World, agents: SimAgents) {
    this.#world = world;
    this.#agents = agents;
  }

  beforeScan(process: GuestProcess, mayPauseVm: boolean): void {
    const runner = this.#agents.processesOf(process.vm).find(({ isExecuting }) => isExecuting);
    if (runner === undefined || runner === process) return;
    const random = this.#world.random('damaged RAM');
    const isDestination = process.instance > runner.instance;
    if (!random.chance(isDestination ? EARLY_DAMAGE_PERMYRIAD : LATE_DAMAGE_PERMYRIAD)) return;
    if (!isDestination && !mayPauseVm) return;
    const page = random.below(process.memory.pageCount);
    process.memory.writePage(
      page,
      process.memory.page(page).map((byte) => byte ^ 1),
    );
    if (isDestination) return this.#world.sometimes('a page was damaged at the destination');
    this.#damagedSources.add(`${process.vm} ${process.host}`);
    this.#differentVms.add(process.vm);
    if (!this.#hasOperator) this.#resolveLater();
    this.#hasOperator = true;
  }

  /** Asked once for each migration that has succeeded. */
  takeSourceDamage(vm: string, host: string): boolean {
    return this.#damagedSources.delete(`${vm} ${host}`);
  }

  #resolveLater(): void {
    const world = this.#world;
    world.schedule(world.nowUs + OPERATOR_EVERY_US, 'resolve', 'operator', null, () => {
      for (const vm of this.#differentVms) {
        if (this.#agents.processesOf(vm).some(({ isExecuting }) => isExecuting))
          this.#differentVms.delete(vm);
        else if (!this.#agents.log.vm(vm).isPausedByOperator)
          for (const { simHost } of this.#agents.processesOf(vm))
            this.#resolve(simHost, vm, 'resume');
      }
      for (const host of world.hosts) {
        for (const { vm, cause } of this.#agents.node(host)?.view.problems.list() ?? []) {
          if (cause === 'keptCopy') this.#resolve(host, vm, 'discardCopy');
          else if (cause === 'arrivedDifferent') this.#differentVms.add(vm);
        }
      }
      this.#resolveLater();
    });
  }

  #resolve(host: SimHost, guestName: string, decision: DifferenceDecision): void {
    this.#agents.node(host)?.actor.tell({
      type: 'resolveDifference',
      guestName,
      decision,
      done: ({ ok }) => this.#world.sometimes(PROBE_BY_DECISION[decision], ok),
    });
  }
}
