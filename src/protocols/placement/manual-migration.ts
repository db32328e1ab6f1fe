/** Checks a migration that no plan has chosen against its VM's own rules. */
import type { HostRefusal, VmRules } from '../../ports/placement.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { PlacementChecker } from './checker.ts';
import { type Cluster, migrationsInProgress } from './cluster.ts';

/** Capacity is left to the destination, and `pinned` binds only plans. */
const BINDING_RULES: readonly HostRefusal['rule'][] = [
  'label',
  'near',
  'apart',
  'together',
  'spread',
];

export function hasBindingRules({ requires, near, ties }: VmRules): boolean {
  return Object.keys(requires).length + Object.keys(near).length + ties.length > 0;
}

/** Why the VM's rules forbid its migration to `to`, or null. */
export function ruleRefusalOf(vmName: string, to: string, cluster: Cluster): DwcpError | null {
  const checker = new PlacementChecker(cluster);
  const [vm, host] = [checker.vm(vmName), checker.host(to)];
  // The source has a better error for these.
  if (vm === undefined || host === checker.evaluator.hostOf(vm)) return null;
  if (host === undefined) return brokenRulesError(vmName, to, ['that host does not answer']);
  const targets = new Map<number, number>();
  for (const migration of migrationsInProgress(cluster)) {
    const [other, target] = [checker.vm(migration.vm), checker.host(migration.to)];
    if (other !== undefined && target !== undefined) targets.set(other, target);
  }
  targets.set(vm, host);
  // The other migrations may or may not succeed, so the rules must hold both before and after them.
  const before = checker.refusals(vm, host, targets);
  for (const [other, target] of targets) if (other !== vm) checker.evaluator.move(other, target);
  const reasons = [...before, ...checker.refusals(vm, host)]
    .filter(({ rule }) => BINDING_RULES.includes(rule))
    .map(({ reason }) => reason);
  return reasons.length === 0 ? null : brokenRulesError(vmName, to, [...new Set(reasons)]);
}

function brokenRulesError(vm: string, to: string, reasons: readonly string[]): DwcpError {
  const what = `the rules of "${vm}" do not let it migrate to "${to}": ${reasons.join('; ')}`;
  return new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: `See where it may run with "${shell`dwcp explain ${vm}`}", or override its rules with --ignore-rules (ignoreRules in the library).`,
  });
}
