/**
 * The strategies for evacuating host a. Each resolves with its duration in seconds, after the VMs
 * were migrated back and checked.
 */
import type { MigrationReceipt } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import {
  NO_RULES,
  type Plan,
  type PlannedMove,
  type VmRules,
} from '../../../src/ports/placement.ts';
import { assert } from '../../../src/util/assert.ts';
import { clientOf } from '../../cluster.ts';
import { pollUntilFound, waitForPlanEnd } from '../agents.ts';
import { Estimates } from './estimates.ts';

export const DESTINATIONS: readonly string[] = ['b', 'c'];

export class Evacuations {
  /** The downtimes of the moves that plans ran. */
  readonly downtimesMs: number[] = [];
  readonly estimates: Estimates = new Estimates();
  readonly #cluster: DemoCluster;
  readonly #assumedBytesPerSec: number;

  constructor(cluster: DemoCluster, assumedBytesPerSec: number) {
    this.#cluster = cluster;
    this.#assumedBytesPerSec = assumedBytesPerSec;
  }

  warmUp(): Promise<number> {
    return this.#timed(({ moves: migrations }) =>
      Promise.all(
        DESTINATIONS.map((host) => this.#inTurn(migrations.filter(({ to }) => to === host))),
      ),
    );
  }

  byPlan(): Promise<number> {
    const source = clientOf(this.#cluster, 'a');
    return this.#timed(async ({ id }) => {
      await source.runPlan(id);
      const { moves: migrationList } = await waitForPlanEnd(source, id);
      const migrations = await source.migrations();
      for (const migration of migrationList) {
        assert(migration.state === 'moved', `${migration.vm}: ${migration.problem?.message}`);
        const status = migrations.findLast(
          ({ guest, side }) => guest === migration.vm && side === 'source',
        );
        const receipt = verified(status?.receipt);
        this.estimates.compare(migration, receipt);
        this.downtimesMs.push(receipt.stoppedMs);
      }
    });
  }

  /** Estimates assume that a migration has its link to itself, so none is compared here. */
  allAtOnce(): Promise<number> {
    return this.#timed(({ moves: migrations }) =>
      Promise.all(migrations.map((migration) => this.#migrate(migration))),
    );
  }

  oneByOne(): Promise<number> {
    return this.#timed(({ moves: migrations }) => this.#inTurn(migrations));
  }

  /**
   * Times `evacuate`. Every strategy uses the destinations of a plan, so that only the order
   * differs.
   */
  async #timed(evacuate: (plan: Plan) => Promise<unknown>): Promise<number> {
    const plan = await this.#propose('a');
    const begunMs = performance.now();
    await evacuate(plan);
    const seconds = (performance.now() - begunMs) / 1000;
    await this.#bringBack(plan);
    return seconds;
  }

  async #bringBack({ moves: migrations }: Plan): Promise<void> {
    const home = clientOf(this.#cluster, 'a');
    const setRules = (rules: VmRules | null) =>
      Promise.all(migrations.map(({ vm }) => home.setRules(vm, rules)));
    await setRules({ ...NO_RULES, requires: { site: ['a'] } });
    const plans = await Promise.all(DESTINATIONS.map((host) => this.#propose(host)));
    await Promise.all(plans.map((plan) => this.#inTurn(plan.moves)));
    await setRules(null);
    await pollUntilFound('guests whose accounts add up', async () => {
      const guests = await home.guests();
      const sound = guests.filter(
        ({ workload, state }) => state === 'running' && workload?.invariantHeld,
      );
      return sound.length === migrations.length;
    });
  }

  /** Retries, because a VM that has just arrived cannot be migrated for a moment. */
  #propose(subject: string): Promise<Plan> {
    const goal = {
      type: 'evacuate',
      subject,
      assumedBytesPerSec: this.#assumedBytesPerSec,
    } as const;
    return pollUntilFound(`a plan for all guests of ${subject}`, async () => {
      const plan = await clientOf(this.#cluster, 'a').proposePlan(goal);
      return plan.stays.length === 0 ? plan : undefined;
    });
  }

  async #inTurn(migrations: readonly PlannedMove[]): Promise<void> {
    for (const migration of migrations)
      this.estimates.compare(migration, await this.#migrate(migration));
  }

  async #migrate({ vm, from, to }: PlannedMove): Promise<MigrationReceipt> {
    const source = clientOf(this.#cluster, from);
    return verified(await this.estimates.watch((tell) => source.migrate(vm, { to }, tell)));
  }
}

function verified(receipt: MigrationReceipt | null | undefined): MigrationReceipt {
  assert(receipt?.verified === true, 'the memory arrived as it left');
  return receipt;
}
