/**
 * Writes a placement problem as a mixed-integer program in LP format. A proof of optimality is
 * valid only if the model has every rule and cost that the evaluator has.
 */
import type { AffinityConstraint, PlacementModel } from '../problem.ts';

export function formatLinearProgram(problem: PlacementModel): string {
  const { hosts, vms, resources, balances, migrationCosts, affinities } = problem;
  const costTerms: string[] = [];
  const constraints: string[] = [];
  const all = [...vms.keys()];
  const load = (host: number, resource: number): readonly string[] =>
    formatTerms(all.map((vm) => [vms[vm]?.needs[resource] ?? 0, assignmentVariable(vm, host)]));
  for (const vm of all) {
    constraints.push(
      `${[...hosts.keys()].map((host) => assignmentVariable(vm, host)).join(' + ')} = 1`,
    );
    const {
      host: originHost,
      moveCost,
      allowed,
    } = vms[vm] ?? { host: 0, moveCost: 0, allowed: null };
    for (const host of hosts.keys()) {
      if (allowed?.[host] === 0) constraints.push(`${assignmentVariable(vm, host)} = 0`);
      const cost =
        moveCost * migrationCosts.vmMoveCostWeight +
        (migrationCosts.byHostPair?.[originHost]?.[host] ?? 0);
      if (host !== originHost)
        costTerms.push(...formatTerms([[cost, assignmentVariable(vm, host)]]));
    }
  }
  for (const [host, { capacity, overloadThresholds }] of hosts.entries()) {
    for (const [resource, { isTransient, overloadWeight }] of resources.entries()) {
      const vmsHoldingResource = vms.filter((vm) => isTransient && vm.host === host);
      const reservedAmount = vmsHoldingResource.reduce(
        (sum, { needs }) => sum + (needs[resource] ?? 0),
        0,
      );
      const candidates = all.filter((vm) => !isTransient || vms[vm]?.host !== host);
      const arrivalTerms = formatTerms(
        candidates.map((vm) => [vms[vm]?.needs[resource] ?? 0, assignmentVariable(vm, host)]),
      );
      if (arrivalTerms.length > 0)
        constraints.push(
          `${wrapTerms(arrivalTerms)} <= ${(capacity[resource] ?? 0) - reservedAmount}`,
        );
      const overloadVariable = `s${host}_${resource}`;
      constraints.push(
        `${wrapTerms([...load(host, resource), `- ${overloadVariable}`])} <= ${overloadThresholds[resource]}`,
      );
      costTerms.push(...formatTerms([[overloadWeight, overloadVariable]]));
    }
    for (const [at, { against, of, target, weight }] of balances.entries()) {
      // The variable `shortfallVariable` is this host's shortfall of resource `of` under the balance rule:
      // lacking >= target * (free amount of `against`) - (free amount of `of`).
      const shortfallVariable = `b${host}_${at}`;
      const taken = all.map((vm): LinearTerm => {
        const { needs = [] } = vms[vm] ?? {};
        return [target * (needs[against] ?? 0) - (needs[of] ?? 0), assignmentVariable(vm, host)];
      });
      const free = target * (capacity[against] ?? 0) - (capacity[of] ?? 0);
      constraints.push(
        `${wrapTerms([...formatTerms(taken), `+ ${shortfallVariable}`])} >= ${free}`,
      );
      costTerms.push(...formatTerms([[weight, shortfallVariable]]));
    }
  }
  for (const service of new Set(vms.map((vm) => vm.service))) {
    const serviceVms = all.filter((vm) => vms[vm]?.service === service);
    const stayTerms = serviceVms.map((vm) => `+ ${assignmentVariable(vm, vms[vm]?.host ?? 0)}`);
    if (migrationCosts.mostMigratedServiceWeight > 0)
      constraints.push(`${wrapTerms([...stayTerms, '+ most'])} >= ${serviceVms.length}`);
  }
  costTerms.push(...formatTerms([[migrationCosts.mostMigratedServiceWeight, 'most']]));
  const usedZoneVariables: string[] = [];
  for (const [at, affinity] of affinities.entries())
    constraints.push(...affinityConstraints(affinity, at, usedZoneVariables));
  const binaryVariables = [
    ...all.flatMap((vm) => [...hosts.keys()].map((host) => assignmentVariable(vm, host))),
    ...usedZoneVariables,
  ];
  return [
    ...[
      'Minimize',
      `cost: ${wrapTerms(costTerms)}`,
      'Subject To',
      ...constraints.map((rule, at) => `r${at}: ${rule}`),
    ],
    ...['Binary', ...binaryVariables, 'End', ''],
  ].join('\n');
}

/**
 * The constraints for one affinity rule. Appends to `zones` the variables that are 1 for a used
 * zone.
 */
function affinityConstraints(
  affinity: AffinityConstraint,
  at: number,
  usedZoneVariables: string[],
): readonly string[] {
  const { members } = affinity;
  const hostsByZone = new Map<number, number[]>();
  for (const [host, zone] of affinity.zones.entries()) {
    hostsByZone.set(zone, [...(hostsByZone.get(zone) ?? []), host]);
  }
  const assignmentTerms = (vms: readonly number[], hosts: readonly number[], sign: '+' | '-') =>
    vms.flatMap((vm) => hosts.map((host) => `${sign} ${assignmentVariable(vm, host)}`));
  const zoneEntries = [...hostsByZone];
  const zoneVariables = zoneEntries.map(([zone]) => `z${at}_${zone}`);
  if (affinity.type === 'apart') {
    return zoneEntries.map(
      ([, hosts]) =>
        `${wrapTerms(assignmentTerms(members, hosts, '+'))} <= ${affinity.membersPerZoneMax}`,
    );
  }
  if (affinity.type === 'near') {
    return zoneEntries.flatMap(([, hosts]) =>
      members.map((vm) => {
        return `${wrapTerms([...assignmentTerms([vm], hosts, '+'), ...assignmentTerms(affinity.others, hosts, '-')])} <= 0`;
      }),
    );
  }
  usedZoneVariables.push(...zoneVariables);
  if (affinity.type === 'spread') {
    const requiredZoneCount = Math.min(affinity.zonesMin, members.length);
    return [
      ...zoneEntries.map(
        ([zone, hosts]) =>
          `${wrapTerms([`z${at}_${zone}`, ...assignmentTerms(members, hosts, '-')])} <= 0`,
      ),
      `${zoneVariables.join(' + ')} >= ${requiredZoneCount}`,
    ];
  }
  return [
    ...zoneEntries.flatMap(([zone, hosts]) =>
      members.map(
        (vm) => `${wrapTerms([...assignmentTerms([vm], hosts, '+'), `- z${at}_${zone}`])} <= 0`,
      ),
    ),
    `${zoneVariables.join(' + ')} = 1`,
  ];
}

type LinearTerm = readonly [number, string];

/** The variable that is 1 when `vm` is on `host`. */
export function assignmentVariable(vm: number, host: number): string {
  return `x${vm}_${host}`;
}

function formatTerms(all: readonly LinearTerm[]): readonly string[] {
  const nonZeroTerms = all.filter(([factor]) => factor !== 0);
  return nonZeroTerms.map(
    ([factor, name]) => `${factor < 0 ? '-' : '+'} ${Math.abs(factor)} ${name}`,
  );
}

/** Puts ten terms on each line, because LP parsers limit the line length. */
function wrapTerms(formattedTerms: readonly string[]): string {
  const lines: string[] = [];
  for (let at = 0; at < formattedTerms.length; at += 10)
    lines.push(formattedTerms.slice(at, at + 10).join(' '));
  return lines.join('\n ');
}
