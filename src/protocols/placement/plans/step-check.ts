/**
 * Checks a planned migration just before it starts. Migrations in progress may succeed or fail, so
 * this one must be legal in both cases.
 */
import type { Plan, PlannedMove } from '../../../ports/placement.ts';
import { PlacementChecker } from '../checker.ts';
import {
  type Cluster,
  EMPTY_VM,
  heldMigrationReservedBytes,
  type MigrationRoute,
  migrationsInProgress,
} from '../cluster.ts';
import { rankHosts } from '../verdicts.ts';

export class PlanStepChecker {
  readonly #plan: Plan;
  readonly #cluster: Cluster;
  readonly #checkerBeforeActiveMigrations: PlacementChecker;
  readonly #checkerAfterActiveMigrations: PlacementChecker;

  constructor(plan: Plan, cluster: Cluster) {
    const migrationsInState = (wantedState: PlannedMove['state']): readonly PlannedMove[] =>
      plan.moves.filter(({ state }) => state === wantedState);
    const options = { planId: plan.id, goal: plan.goal };
    this.#plan = plan;
    // Treat the plan's finished migrations as done, even if the hosts' last load reports do not
    // show them yet.
    this.#cluster = clusterAfterMigrations(migrationsInState('moved'), cluster);
    this.#checkerBeforeActiveMigrations = new PlacementChecker(this.#cluster, options);
    const runningMigrations = [...migrationsInProgress(cluster), ...migrationsInState('moving')];
    this.#checkerAfterActiveMigrations = new PlacementChecker(
      clusterAfterMigrations(runningMigrations, this.#cluster),
      options,
    );
  }

  /** Why `vm` may not go to `to`, or null. */
  refusal(vm: string, to: string): string | null {
    return (
      this.#refusalFromChecker(this.#checkerAfterActiveMigrations, vm, to) ??
      this.#refusalFromChecker(this.#checkerBeforeActiveMigrations, vm, to)
    );
  }

  /** The best host that may take `vm` now. */
  alternativeHost(vm: string, excludedHosts: readonly string[]): string | undefined {
    const index = this.#checkerAfterActiveMigrations.vm(vm);
    const hosts =
      index === undefined
        ? []
        : rankHosts(index, this.#checkerAfterActiveMigrations, this.#cluster);
    return hosts.find(
      ({ host, isThere }) =>
        !isThere && !excludedHosts.includes(host) && this.refusal(vm, host) === null,
    )?.host;
  }

  #refusalFromChecker(checker: PlacementChecker, vm: string, to: string): string | null {
    const [index, host] = [checker.vm(vm), checker.host(to)];
    if (index === undefined || host === undefined) return 'the host does not answer';
    const targets = new Map<number, number>();
    for (const migration of this.#plan.moves.filter(isMigrationUnfinished)) {
      const [member, target] = [checker.vm(migration.vm), checker.host(migration.to)];
      // If another planned migration's destination is gone, assume that its VM will go to `to`.
      if (member !== undefined) targets.set(member, target ?? host);
    }
    return checker.refusals(index, host, targets.set(index, host))[0]?.reason ?? null;
  }
}

export function isMigrationUnfinished({ state }: PlannedMove): boolean {
  return state === 'waiting' || state === 'moving';
}

/**
 * The cluster as it will be after the migrations in `routes`. A VM that is on neither the source nor
 * the destination of its migration stays where it is.
 */
function clusterAfterMigrations(
  routes: readonly (MigrationRoute & { readonly memoryBytes: number })[],
  cluster: Cluster,
): Cluster {
  const locationByVm = new Map(
    cluster.hosts.flatMap(({ name: host, vms }) => vms.map((vm) => [vm.name, { host, vm }])),
  );
  const applicableRoutes = routes.filter(({ vm, from, to }) =>
    [from, to].includes(locationByVm.get(vm)?.host ?? from),
  );
  const routeByVm = new Map(applicableRoutes.map((route) => [route.vm, route]));
  const hosts = cluster.hosts.map((host) => {
    const arrived = [...routeByVm.values()]
      .filter(({ to }) => to === host.name)
      .map(
        ({ vm, memoryBytes }) => locationByVm.get(vm)?.vm ?? { ...EMPTY_VM, name: vm, memoryBytes },
      );
    // A VM that arrives takes the place of its held copy.
    const releasedReservationBytes = arrived.reduce(
      (sum, { name: vm }) => sum + heldMigrationReservedBytes(cluster, { vm, to: host.name }),
      0,
    );
    const vms = [...host.vms.filter(({ name }) => !routeByVm.has(name)), ...arrived];
    return { ...host, memoryBytes: host.memoryBytes + releasedReservationBytes, vms };
  });
  return { ...cluster, hosts };
}
