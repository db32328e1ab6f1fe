/** Evaluates, for each host, whether a VM may run there and at what cost. */
import { type HostVerdict, NO_RULES } from '../../ports/placement.ts';
import { costOf } from './choices.ts';
import { type Cluster, EMPTY_HOST, type VmFacts } from './cluster.ts';
import { Judge } from './judge.ts';

/**
 * Evaluates every host for the VM, and sorts the best first: legal before illegal, then the
 * cheapest, then the emptiest.
 */
export function verdicts(vm: number, judge: Judge, cluster: Cluster): readonly HostVerdict[] {
  const { evaluator } = judge;
  const here = evaluator.hostOf(vm);
  const found = cluster.hosts.map(({ name, memoryBytes }, host): HostVerdict => {
    const isThere = host === here;
    const refusals = isThere ? judge.violations(vm) : judge.refusals(vm, host);
    const load = evaluator.loads.load(host, 0) + (isThere ? 0 : judge.facts(vm).memoryBytes);
    const loadShare = load / Math.max(1, memoryBytes);
    return { host: name, isThere, refusals, loadShare, cost: costOf(judge, { vm, host }) };
  });
  const isRefused = ({ refusals }: HostVerdict): number => Math.min(1, refusals.length);
  return found.sort(
    (a, b) => isRefused(a) - isRefused(b) || a.cost - b.cost || a.loadShare - b.loadShare,
  );
}

/**
 * Like `verdicts`, for a VM that is not running: it is evaluated as if it came from a host outside
 * the cluster.
 */
export function verdictsOnStart(vm: VmFacts, cluster: Cluster): readonly HostVerdict[] {
  const unpinned = { ...(cluster.rules.get(vm.name) ?? NO_RULES), isPinned: false };
  const rules = new Map(cluster.rules).set(vm.name, unpinned);
  const widened = { ...cluster, rules, hosts: [...cluster.hosts, { ...EMPTY_HOST, vms: [vm] }] };
  const judge = new Judge(widened);
  const last = judge.evaluator.problem.vms.length - 1;
  return verdicts(last, judge, widened).filter(({ isThere }) => !isThere);
}
