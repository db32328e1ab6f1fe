/** Placement rules that depend only on one VM and one host, not on where other VMs run. */
import type { HostRefusal, VmRules } from '../../ports/placement.ts';
import type { HostFacts, VmFacts } from './cluster.ts';

type Reason = Omit<HostRefusal, 'host'>;

/** The name of the rule that a failed dry run stands for. */
export const CHECK_RULE = 'migrate --check';

export function checkRefusal(reason: string): Reason {
  return { rule: 'state', name: CHECK_RULE, reason };
}

export function hostRefusals(vm: VmFacts, rules: VmRules, host: HostFacts): readonly HostRefusal[] {
  const refused = vm.refusedBy?.get(host.name);
  const reasons = [
    ...(refused === undefined ? [] : [checkRefusal(refused)]),
    ...(vm.held === null ? [] : [{ rule: 'state', reason: vm.held } as const]),
    ...(rules.isPinned ? [{ rule: 'pinned', reason: 'an operator pinned the VM' } as const] : []),
    ...machineReasons(vm, host),
    ...cpuReasons(vm, host),
    ...labelReasons(rules, host),
    ...latencyReasons(rules, host),
  ];
  return reasons.map((reason) => ({ host: host.name, ...reason }));
}

/**
 * Why the host cannot provide the VM's machine properties, such as its architecture. A property
 * that either side does not report is not checked here, but later when the migration starts.
 */
function machineReasons(vm: VmFacts, host: HostFacts): readonly Reason[] {
  return Object.entries(vm.machine).flatMap(([what, needed]) => {
    const hostValue = host.machine[what];
    if (hostValue === undefined || hostValue.includes(needed)) return [];
    // Ignore a different CPU model if the host reports its CPU features, which are compared
    // instead. A newer CPU is fine, because QEMU can hide its extra features.
    if (what === 'processor' && offeredCpuFeatures(vm, host) !== undefined) return [];
    return [{ rule: 'machine', reason: `that host lacks the ${what} ${needed}` }];
  });
}

function cpuReasons(vm: VmFacts, host: HostFacts): readonly Reason[] {
  const offered = offeredCpuFeatures(vm, host);
  if (vm.cpu === undefined || offered === undefined) return [];
  const hostValue = new Set(offered);
  const missing = vm.cpu.features.filter((feature) => !hostValue.has(feature));
  if (missing.length === 0) return [];
  const [accelerator] = vm.cpu.kind.split(' ');
  const lacks =
    hostValue.size === 0 ? `accelerator ${accelerator}` : `CPU features ${missing.join(', ')}`;
  return [{ rule: 'machine', reason: `that host lacks the ${lacks}` }];
}

function offeredCpuFeatures({ cpu }: VmFacts, host: HostFacts): readonly string[] | undefined {
  const { cpuFeatures = {} } = host;
  return cpu !== undefined && Object.hasOwn(cpuFeatures, cpu.kind)
    ? cpuFeatures[cpu.kind]
    : undefined;
}

function labelReasons({ requires }: VmRules, { labels }: HostFacts): readonly Reason[] {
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

function latencyReasons({ near }: VmRules, host: HostFacts): readonly Reason[] {
  return Object.entries(near).flatMap(([peer, most]) => {
    const hostValue = peer === host.name ? 0 : host.roundTripsMs[peer];
    if (hostValue !== undefined && hostValue <= most) return [];
    const latencyText =
      hostValue === undefined
        ? 'the round-trip time is unknown'
        : `the round-trip time is ${hostValue.toFixed(1)} ms`;
    const name = `near ${peer}=${most}ms`;
    return [
      { rule: 'near', name, reason: `the VM needs ${peer} within ${most} ms, and ${latencyText}` },
    ];
  });
}
