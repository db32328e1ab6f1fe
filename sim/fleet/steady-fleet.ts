/**
 * A fleet with fixed members and no random faults, for benchmarks and tests that inject their own.
 */
import type { Health } from '../../src/protocols/membership/types.ts';
import { calmPlan } from '../world/fault-plan.ts';
import { World } from '../world/world.ts';
import { Fleet, type FleetOptions } from './fleet.ts';

const STEP_SECONDS = 0.25;

export class SteadyFleet extends Fleet {
  constructor(hostCount: number, seed: number, options: Partial<FleetOptions> = {}) {
    const hosts = Array.from({ length: hostCount }, (_, index) => `host-${index}`);
    super(new World({ seed, plan: calmPlan, hosts, clients: [] }), { ...options, isSteady: true });
    for (const host of this.world.hosts) this.boot(host);
  }

  /** From now on that share of all messages is lost. */
  lose(share: number): void {
    this.world.network.plan = { ...calmPlan.network, lossPermyriad: Math.round(share * 10_000) };
  }

  run(seconds: number): void {
    this.world.run(this.world.nowUs + seconds * 1e6);
  }

  /** Simulated seconds until `condition` holds; infinite when that takes more than `secondsMax`. */
  secondsUntil(condition: () => boolean, secondsMax: number): number {
    for (let seconds = STEP_SECONDS; seconds <= secondsMax; seconds += STEP_SECONDS) {
      this.run(STEP_SECONDS);
      if (condition()) return seconds;
    }
    return Number.POSITIVE_INFINITY;
  }

  allReport(member: string, health: Health): boolean {
    return this.world.hosts.every(
      ({ name, up }) => !up || this.core(name)?.healthOf(member) === health,
    );
  }
}
