/**
 * Converts operators' affinity rules to the numeric form used in placement calculations (`Tie`),
 * and describes them as text.
 */
import type { VmRules, VmTie } from '../../ports/placement.ts';
import type { HostFacts } from './cluster.ts';
import type { Tie } from './problem.ts';

export interface NamedTie {
  readonly said: VmTie;
  readonly tie: Tie;
}

/**
 * Combines the VMs' affinity rules. VMs that name the same rule type, affinity group and zone share
 * one combined rule. If they give different counts, the strictest applies.
 */
export function tiesOf(
  places: readonly { readonly rules: VmRules }[],
  hosts: readonly HostFacts[],
): readonly NamedTie[] {
  const groups = new Map<string, { said: VmTie; readonly members: number[] }>();
  for (const [at, { rules }] of places.entries()) {
    for (const said of rules.ties) {
      const key = JSON.stringify([said.type, said.group, said.zone]);
      const group = groups.get(key) ?? { said, members: [] };
      if (group.members.at(-1) !== at) group.members.push(at);
      const isStricter =
        said.type === 'apart' ? said.count < group.said.count : said.count > group.said.count;
      if (isStricter) group.said = said;
      groups.set(key, group);
    }
  }
  return [...groups.values()].map(({ said, members }) => {
    const zones = zonesOf(said.zone, hosts);
    const { type, count } = said;
    if (type === 'together') return { said, tie: { type, members, zones } };
    if (type === 'apart') return { said, tie: { type, members, zones, most: count } };
    return { said, tie: { type, members, zones, least: count } };
  });
}

/**
 * Numbers each host's zone by its value of the label `zone`, such as its rack. Hosts without that
 * label could be anywhere, so together they count as one zone.
 */
function zonesOf(zone: string, hosts: readonly HostFacts[]): Int32Array {
  if (zone === 'host') return Int32Array.from(hosts.keys());
  const names = [...new Set(hosts.map(({ labels }) => labels[zone]))];
  return Int32Array.from(hosts, ({ labels }) => names.indexOf(labels[zone]));
}

export function tieReason({ type, group, zone, count }: VmTie): string {
  if (type === 'apart') return `at most ${count} of "${group}" may share a ${zone}`;
  if (type === 'together') return `all of "${group}" must share a ${zone}`;
  return `"${group}" must be spread over ${count} values of ${zone}`;
}

/** Formats an affinity rule in the syntax of `dwcp vm set`. */
export function tieName({ type, group, zone, count }: VmTie): string {
  return `${type} ${group}@${zone}${type === 'together' ? '' : `=${count}`}`;
}
