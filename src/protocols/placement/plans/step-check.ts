/**
 * Checks a planned migration just before it starts. Migrations in progress may succeed or fail, so
 * this one must be legal in both cases.
 */
import type { Plan, PlannedMove } from '../../../ports/placement.ts';
import { type Cluster, EMPTY_VM, heldBytes, openMoves, type Way } from '../cluster.ts';
import { Judge } from '../judge.ts';
import { verdicts } from '../verdicts.ts';

export class StepCheck {
  readonly #plan: Plan;
  readonly #cluster: Cluster;
  readonly #without: Judge;
  readonly #with: Judge;

  constructor(plan: Plan, cluster: Cluster) {
    const inState = (wanted: PlannedMove['state']): readonly PlannedMove[] =>
      plan.moves.filter(({ state }) => state === wanted);
    const options = { planId: plan.id, goal: plan.goal };
    this.#plan = plan;
    // Treat the plan's finished migrations as done, even if the hosts' last load reports do not
    // show them yet.
    this.#cluster = after(inState('moved'), cluster);
    this.#without = new Judge(this.#cluster, options);
    const underWay = [...openMoves(cluster), ...inState('moving')];
    this.#with = new Judge(after(underWay, this.#cluster), options);
  }

  /** Why `vm` may not go to `to`, or null. */
  refusal(vm: string, to: string): string | null {
    return this.#refusalBy(this.#with, vm, to) ?? this.#refusalBy(this.#without, vm, to);
  }

  /** The best host that may take `vm` now. */
  alternative(vm: string, avoided: readonly string[]): string | undefined {
    const index = this.#with.vm(vm);
    const hosts = index === undefined ? [] : verdicts(index, this.#with, this.#cluster);
    return hosts.find(
      ({ host, isThere }) => !isThere && !avoided.includes(host) && this.refusal(vm, host) === null,
    )?.host;
  }

  #refusalBy(judge: Judge, vm: string, to: string): string | null {
    const [index, host] = [judge.vm(vm), judge.host(to)];
    if (index === undefined || host === undefined) return 'the host does not answer';
    const targets = new Map<number, number>();
    for (const move of this.#plan.moves.filter(isOpen)) {
      const [member, target] = [judge.vm(move.vm), judge.host(move.to)];
      // If another planned migration's destination is gone, assume that its VM will go to `to`.
      if (member !== undefined) targets.set(member, target ?? host);
    }
    return judge.refusals(index, host, targets.set(index, host))[0]?.reason ?? null;
  }
}

export function isOpen({ state }: PlannedMove): boolean {
  return state === 'waiting' || state === 'moving';
}

/**
 * The cluster as it will be after the migrations in `ways`. A VM that is on neither the source nor
 * the destination of its migration stays where it is.
 */
function after(
  ways: readonly (Way & { readonly memoryBytes: number })[],
  cluster: Cluster,
): Cluster {
  const seen = new Map(
    cluster.hosts.flatMap(({ name: host, vms }) => vms.map((vm) => [vm.name, { host, vm }])),
  );
  const due = ways.filter(({ vm, from, to }) => [from, to].includes(seen.get(vm)?.host ?? from));
  const byVm = new Map(due.map((way) => [way.vm, way]));
  const hosts = cluster.hosts.map((host) => {
    const arrived = [...byVm.values()]
      .filter(({ to }) => to === host.name)
      .map(({ vm, memoryBytes }) => seen.get(vm)?.vm ?? { ...EMPTY_VM, name: vm, memoryBytes });
    // A VM that arrives takes the place of its held copy.
    const freed = arrived.reduce(
      (sum, { name: vm }) => sum + heldBytes(cluster, { vm, to: host.name }),
      0,
    );
    const vms = [...host.vms.filter(({ name }) => !byVm.has(name)), ...arrived];
    return { ...host, memoryBytes: host.memoryBytes + freed, vms };
  });
  return { ...cluster, hosts };
}
