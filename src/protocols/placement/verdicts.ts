/** Evaluates, for each host, whether a VM may run there and at what cost. */
import { type HostVerdict, NO_RULES } from '../../ports/placement.ts';
import { PlacementChecker } from './checker.ts';
import { costAfterAssignment } from './choices.ts';
import { type Cluster, EMPTY_HOST, type VmFacts } from './cluster.ts';

/**
 * Evaluates every host for the VM, and sorts the best first: legal before illegal, then the
 * cheapest, then the emptiest.
 */
export function rankHosts(
  vm: number,
  checker: PlacementChecker,
  cluster: Cluster,
): readonly HostVerdict[] {
  const { evaluator } = checker;
  const currentHost = evaluator.hostOf(vm);
  const hostVerdicts = cluster.hosts.map(({ name, memoryBytes }, host): HostVerdict => {
    const isCurrentHost = host === currentHost;
    const refusals = isCurrentHost ? checker.violations(vm) : checker.refusals(vm, host);
    const load =
      evaluator.loads.load(host, 0) + (isCurrentHost ? 0 : checker.facts(vm).memoryBytes);
    const loadShare = load / Math.max(1, memoryBytes);
    return {
      host: name,
      isThere: isCurrentHost,
      refusals,
      loadShare,
      cost: costAfterAssignment(checker, { vm, host }),
    };
  });
  const refusalSortKey = ({ refusals }: HostVerdict): number => Math.min(1, refusals.length);
  return hostVerdicts.sort(
    (a, b) => refusalSortKey(a) - refusalSortKey(b) || a.cost - b.cost || a.loadShare - b.loadShare,
  );
}

/**
 * Like `rankHosts`, for a VM that is not running: it is evaluated as if it came from a host outside
 * the cluster.
 */
export function rankHostsForStart(vm: VmFacts, cluster: Cluster): readonly HostVerdict[] {
  const unpinnedRules = { ...(cluster.rules.get(vm.name) ?? NO_RULES), isPinned: false };
  const rules = new Map(cluster.rules).set(vm.name, unpinnedRules);
  const clusterWithVm = {
    ...cluster,
    rules,
    hosts: [...cluster.hosts, { ...EMPTY_HOST, vms: [vm] }],
  };
  const checker = new PlacementChecker(clusterWithVm);
  const newVmIndex = checker.evaluator.problem.vms.length - 1;
  return rankHosts(newVmIndex, checker, clusterWithVm).filter(
    ({ isThere: isCurrentHost }) => !isCurrentHost,
  );
}
