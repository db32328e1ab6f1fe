/**
 * Failover capacity: the VMs of each protected host must fit into the free capacity of the other
 * hosts. Affinity rules are ignored, because running next to its replica is better for a VM than
 * being down.
 */
import type { PlacementEvaluator } from './evaluator.ts';

export interface FailoverReserveParameters {
  readonly hostsNeedingFailoverCapacity: readonly number[];
  readonly mayRestartOn: (vm: number, host: number) => boolean;
}

/**
 * The limit on backtracking steps when fitting a failed host's VMs onto the other hosts. Bin
 * packing is NP-hard, so beyond this limit the VMs are assumed not to fit.
 */
const BACKTRACKS_MAX = 2_000;

/** The protected hosts whose failure would leave a VM with no host to restart on. */
export function hostsWithoutFailover(
  evaluator: PlacementEvaluator,
  parameters: FailoverReserveParameters,
): readonly number[] {
  const { hosts, vms } = evaluator.problem;
  const needsOf = (vm: number): readonly number[] => vms[vm]?.needs ?? [];
  const vmsByHost = hosts.map((): number[] => []);
  for (const vm of vms.keys()) vmsByHost[evaluator.hostOf(vm)]?.push(vm);
  const freeByHost = hosts.map(({ capacity }, host) =>
    capacity.map((amount, resource) => amount - evaluator.loads.load(host, resource)),
  );
  // With the emptiest hosts first, most VMs find their place at the first try.
  const targets = [...hosts.keys()].sort(
    (a, b) => (freeByHost[b]?.[0] ?? 0) - (freeByHost[a]?.[0] ?? 0),
  );
  return parameters.hostsNeedingFailoverCapacity.filter((failedHost) => {
    const displacedVms = vmsByHost[failedHost] ?? [];
    displacedVms.sort((a, b) => (needsOf(b)[0] ?? 0) - (needsOf(a)[0] ?? 0));
    let backtracks = 0;
    const canFitRemainingVms = (at: number): boolean => {
      const vm = displacedVms[at];
      if (vm === undefined) return true;
      return targets.some((host) => {
        if (
          host === failedHost ||
          backtracks > BACKTRACKS_MAX ||
          !parameters.mayRestartOn(vm, host)
        )
          return false;
        const freeCapacity = freeByHost[host] ?? [];
        const remainingCapacity = freeCapacity.map(
          (amount, resource) => amount - (needsOf(vm)[resource] ?? 0),
        );
        if (remainingCapacity.some((amount) => amount < 0)) return false;
        freeByHost[host] = remainingCapacity;
        const fits = canFitRemainingVms(at + 1);
        freeByHost[host] = freeCapacity;
        if (!fits) backtracks += 1;
        return fits;
      });
    };
    return !canFitRemainingVms(0);
  });
}

/**
 * The host that would lose its failover capacity if `vm` migrated to `host`, or undefined. A
 * shortage that another host already had does not forbid the migration.
 */
export function findHostLosingFailover(
  evaluator: PlacementEvaluator,
  parameters: FailoverReserveParameters,
  { vm, host }: { readonly vm: number; readonly host: number },
): number | undefined {
  if (parameters.hostsNeedingFailoverCapacity.length === 0) return undefined;
  const from = evaluator.hostOf(vm);
  evaluator.move(vm, host);
  const after = hostsWithoutFailover(evaluator, parameters);
  evaluator.move(vm, from);
  if (after.length === 0) return undefined;
  const before = hostsWithoutFailover(evaluator, {
    ...parameters,
    hostsNeedingFailoverCapacity: after,
  });
  return after.find((failedHost) => failedHost === host || !before.includes(failedHost));
}
