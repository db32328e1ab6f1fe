/** Placement rules that depend only on one VM and one host, not on where other VMs run. */
import type { HostRefusal, PlacementProblem, VmRules } from '../../ports/placement.ts';
import type { HostFacts, VmFacts } from './cluster.ts';

type RefusalReason = Omit<HostRefusal, 'host'>;

/** The name of the rule that a failed dry run stands for. */
export const DRY_RUN_RULE_NAME = 'migrate --check';

/** The name of the rule that keeps a domain off a host without libvirt. */
export const LIBVIRT_RULE_NAME = 'libvirt';

export function dryRunRefusal(problem: PlacementProblem): RefusalReason {
  const { message, hint } = problem;
  const reason = hint === null ? message : `${message}. ${hint}`;
  return { rule: 'state', name: DRY_RUN_RULE_NAME, reason, problem };
}

export function hostRefusals(vm: VmFacts, rules: VmRules, host: HostFacts): readonly HostRefusal[] {
  const dryRunProblem = vm.refusedBy?.get(host.name);
  const reasons = [
    ...(dryRunProblem === undefined ? [] : [dryRunRefusal(dryRunProblem)]),
    ...(vm.held === null ? [] : [{ rule: 'state', reason: vm.held } as const]),
    ...(rules.isPinned ? [{ rule: 'pinned', reason: 'an operator pinned the VM' } as const] : []),
    ...machineMismatchRefusals(vm, host),
    ...cpuRefusals(vm, host),
    ...labelRefusals(rules, host),
    ...latencyRefusals(rules, host),
  ];
  return reasons.map((reason) => ({ host: host.name, ...reason }));
}

/**
 * Why the host cannot provide the VM's machine properties, such as its architecture. A property
 * that either side does not report is not checked here, but later when the migration starts.
 */
function machineMismatchRefusals(vm: VmFacts, host: HostFacts): readonly RefusalReason[] {
  return Object.entries(vm.machine).flatMap(([property, needed]) => {
    const supportedValues = host.machine[property];
    if (supportedValues === undefined || supportedValues.includes(needed)) return [];
    // Ignore a different CPU model if the host reports its CPU features, which are compared
    // instead. A newer CPU is fine, because QEMU can hide its extra features.
    if (property === 'processor' && offeredCpuFeatures(vm, host) !== undefined) return [];
    const reason = `that host lacks the ${property} ${needed}`;
    return [
      { rule: 'machine', ...(property === 'hypervisor' && { name: LIBVIRT_RULE_NAME }), reason },
    ];
  });
}

function cpuRefusals(vm: VmFacts, host: HostFacts): readonly RefusalReason[] {
  const offered = offeredCpuFeatures(vm, host);
  if (vm.cpu === undefined || offered === undefined) return [];
  const offeredFeatures = new Set(offered);
  const missing = vm.cpu.features.filter((feature) => !offeredFeatures.has(feature));
  if (missing.length === 0) return [];
  const [accelerator] = vm.cpu.kind.split(' ');
  const missingText =
    offeredFeatures.size === 0
      ? `accelerator ${accelerator}`
      : `CPU features ${missing.join(', ')}`;
  return [{ rule: 'machine', reason: `that host lacks the ${missingText}` }];
}

function offeredCpuFeatures({ cpu }: VmFacts, host: HostFacts): readonly string[] | undefined {
  const { cpuFeatures = {} } = host;
  return cpu !== undefined && Object.hasOwn(cpuFeatures, cpu.kind)
    ? cpuFeatures[cpu.kind]
    : undefined;
}

function labelRefusals({ requires }: VmRules, { labels }: HostFacts): readonly RefusalReason[] {
  return Object.entries(requires).flatMap(([label, values]) => {
    const hostValue = labels[label];
    if (hostValue !== undefined && values.includes(hostValue)) return [];
    const labelText =
      hostValue === undefined ? 'that host has no such label' : `that host has ${hostValue}`;
    const name = `require ${label}=${values.join()}`;
    return [
      {
        rule: 'label',
        name,
        reason: `the VM needs ${label} ${values.join(' or ')}, and ${labelText}`,
      },
    ];
  });
}

function latencyRefusals({ near }: VmRules, host: HostFacts): readonly RefusalReason[] {
  return Object.entries(near).flatMap(([peer, rttMsMax]) => {
    const rttMs = peer === host.name ? 0 : host.roundTripsMs[peer];
    if (rttMs !== undefined && rttMs <= rttMsMax) return [];
    const latencyText =
      rttMs === undefined
        ? 'the round-trip time is unknown'
        : `the round-trip time is ${rttMs.toFixed(1)} ms`;
    const name = `near ${peer}=${rttMsMax}ms`;
    return [
      {
        rule: 'near',
        name,
        reason: `the VM needs ${peer} within ${rttMsMax} ms, and ${latencyText}`,
      },
    ];
  });
}
