/**
 * Converts operators' affinity rules to the numeric form used in placement calculations (`AffinityConstraint`),
 * and describes them as text.
 */
import type { VmRules, VmTie } from '../../ports/placement.ts';
import type { HostFacts } from './cluster.ts';
import type { AffinityConstraint } from './problem.ts';

export interface AffinityRuleWithConstraint {
  readonly tie: VmTie;
  readonly affinity: AffinityConstraint;
}

/**
 * Combines the VMs' affinity rules. VMs that name the same rule type, affinity group and zone share
 * one combined rule. If they give different counts, the strictest applies.
 */
export function combineAffinityRules(
  placedVms: readonly { readonly rules: VmRules }[],
  hosts: readonly HostFacts[],
): readonly AffinityRuleWithConstraint[] {
  const groups = new Map<string, { tie: VmTie; readonly members: number[] }>();
  for (const [at, { rules }] of placedVms.entries()) {
    for (const affinityRule of rules.ties) {
      const key = JSON.stringify([affinityRule.type, affinityRule.group, affinityRule.zone]);
      const group = groups.get(key) ?? { tie: affinityRule, members: [] };
      if (group.members.at(-1) !== at) group.members.push(at);
      const isStricter =
        affinityRule.type === 'apart'
          ? affinityRule.count < group.tie.count
          : affinityRule.count > group.tie.count;
      if (isStricter) group.tie = affinityRule;
      groups.set(key, group);
    }
  }
  return [...groups.values()].map(({ tie, members }) => {
    const zoneByHost = zoneIndexByHost(tie.zone, hosts);
    const { type, count } = tie;
    if (type === 'together') return { tie, affinity: { type, members, zones: zoneByHost } };
    if (type === 'apart')
      return { tie, affinity: { type, members, zones: zoneByHost, membersPerZoneMax: count } };
    return { tie, affinity: { type, members, zones: zoneByHost, zonesMin: count } };
  });
}

/**
 * Numbers each host's zone by its value of the label `zone`, such as its rack. Hosts without that
 * label could be anywhere, so together they count as one zone.
 */
function zoneIndexByHost(zone: string, hosts: readonly HostFacts[]): Int32Array {
  if (zone === 'host') return Int32Array.from(hosts.keys());
  const names = [...new Set(hosts.map(({ labels }) => labels[zone]))];
  return Int32Array.from(hosts, ({ labels }) => names.indexOf(labels[zone]));
}

/** Whether a host's fitness for the VM depends on the VMs of other hosts too. */
export function hasTiesAcrossHosts(rules: VmRules | undefined): boolean {
  return rules?.ties.some(({ type, zone }) => type !== 'apart' || zone !== 'host') ?? false;
}

export function describeAffinityRule({ type, group, zone, count }: VmTie): string {
  if (type === 'apart') return `at most ${count} of "${group}" may share a ${zone}`;
  if (type === 'together') return `all of "${group}" must share a ${zone}`;
  return `"${group}" must be spread over ${count} values of ${zone}`;
}

/** Formats an affinity rule in the syntax of `dwcp vm set`. */
export function affinityRuleInCliSyntax({ type, group, zone, count }: VmTie): string {
  return `${type} ${group}@${zone}${type === 'together' ? '' : `=${count}`}`;
}
