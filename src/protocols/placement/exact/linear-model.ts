/**
 * Writes a placement problem as a mixed-integer program in LP format. A proof of optimality is
 * valid only if the model has every rule and cost that the evaluator has.
 */
import type { AffinityConstraint, Problem } from '../problem.ts';

export function linearModel(problem: Problem): string {
  const { hosts, vms, resources, balances, migrationCosts, affinities } = problem;
  const costs: string[] = [];
  const rules: string[] = [];
  const all = [...vms.keys()];
  const load = (host: number, resource: number): readonly string[] =>
    terms(all.map((vm) => [vms[vm]?.needs[resource] ?? 0, assignmentVariable(vm, host)]));
  for (const vm of all) {
    rules.push(`${[...hosts.keys()].map((host) => assignmentVariable(vm, host)).join(' + ')} = 1`);
    const { host: first, moveCost, allowed } = vms[vm] ?? { host: 0, moveCost: 0, allowed: null };
    for (const host of hosts.keys()) {
      if (allowed?.[host] === 0) rules.push(`${assignmentVariable(vm, host)} = 0`);
      const cost = moveCost * migrationCosts.perVm + (migrationCosts.between?.[first]?.[host] ?? 0);
      if (host !== first) costs.push(...terms([[cost, assignmentVariable(vm, host)]]));
    }
  }
  for (const [host, { capacity, safety }] of hosts.entries()) {
    for (const [resource, { isTransient, loadWeight }] of resources.entries()) {
      const reservingVms = vms.filter((vm) => isTransient && vm.host === host);
      const stays = reservingVms.reduce((sum, { needs }) => sum + (needs[resource] ?? 0), 0);
      const candidates = all.filter((vm) => !isTransient || vms[vm]?.host !== host);
      const coming = terms(
        candidates.map((vm) => [vms[vm]?.needs[resource] ?? 0, assignmentVariable(vm, host)]),
      );
      if (coming.length > 0)
        rules.push(`${wrapTerms(coming)} <= ${(capacity[resource] ?? 0) - stays}`);
      const over = `s${host}_${resource}`;
      rules.push(`${wrapTerms([...load(host, resource), `- ${over}`])} <= ${safety[resource]}`);
      costs.push(...terms([[loadWeight, over]]));
    }
    for (const [at, { against, of, target, weight }] of balances.entries()) {
      // The variable `lacking` is this host's shortfall of resource `of` under the balance rule:
      // lacking >= target * (free amount of `against`) - (free amount of `of`).
      const lacking = `b${host}_${at}`;
      const taken = all.map((vm): Term => {
        const { needs = [] } = vms[vm] ?? {};
        return [target * (needs[against] ?? 0) - (needs[of] ?? 0), assignmentVariable(vm, host)];
      });
      const free = target * (capacity[against] ?? 0) - (capacity[of] ?? 0);
      rules.push(`${wrapTerms([...terms(taken), `+ ${lacking}`])} >= ${free}`);
      costs.push(...terms([[weight, lacking]]));
    }
  }
  for (const service of new Set(vms.map((vm) => vm.service))) {
    const serviceVms = all.filter((vm) => vms[vm]?.service === service);
    const stay = serviceVms.map((vm) => `+ ${assignmentVariable(vm, vms[vm]?.host ?? 0)}`);
    if (migrationCosts.perService > 0)
      rules.push(`${wrapTerms([...stay, '+ most'])} >= ${serviceVms.length}`);
  }
  costs.push(...terms([[migrationCosts.perService, 'most']]));
  const zones: string[] = [];
  for (const [at, affinity] of affinities.entries())
    rules.push(...affinityConstraints(affinity, at, zones));
  const whole = [
    ...all.flatMap((vm) => [...hosts.keys()].map((host) => assignmentVariable(vm, host))),
    ...zones,
  ];
  return [
    ...[
      'Minimize',
      `cost: ${wrapTerms(costs)}`,
      'Subject To',
      ...rules.map((rule, at) => `r${at}: ${rule}`),
    ],
    ...['Binary', ...whole, 'End', ''],
  ].join('\n');
}

/**
 * The constraints for one affinity rule. Appends to `zones` the variables that are 1 for a used
 * zone.
 */
function affinityConstraints(
  affinity: AffinityConstraint,
  at: number,
  zones: string[],
): readonly string[] {
  const { members } = affinity;
  const hostsOf = new Map<number, number[]>();
  for (const [host, zone] of affinity.zones.entries()) {
    hostsOf.set(zone, [...(hostsOf.get(zone) ?? []), host]);
  }
  const within = (vms: readonly number[], hosts: readonly number[], sign: '+' | '-') =>
    vms.flatMap((vm) => hosts.map((host) => `${sign} ${assignmentVariable(vm, host)}`));
  const places = [...hostsOf];
  const used = places.map(([zone]) => `z${at}_${zone}`);
  if (affinity.type === 'apart') {
    return places.map(
      ([, hosts]) => `${wrapTerms(within(members, hosts, '+'))} <= ${affinity.most}`,
    );
  }
  if (affinity.type === 'near') {
    return places.flatMap(([, hosts]) =>
      members.map((vm) => {
        return `${wrapTerms([...within([vm], hosts, '+'), ...within(affinity.others, hosts, '-')])} <= 0`;
      }),
    );
  }
  zones.push(...used);
  if (affinity.type === 'spread') {
    const least = Math.min(affinity.least, members.length);
    return [
      ...places.map(
        ([zone, hosts]) => `${wrapTerms([`z${at}_${zone}`, ...within(members, hosts, '-')])} <= 0`,
      ),
      `${used.join(' + ')} >= ${least}`,
    ];
  }
  return [
    ...places.flatMap(([zone, hosts]) =>
      members.map((vm) => `${wrapTerms([...within([vm], hosts, '+'), `- z${at}_${zone}`])} <= 0`),
    ),
    `${used.join(' + ')} = 1`,
  ];
}

type Term = readonly [number, string];

/** The variable that is 1 when `vm` is on `host`. */
export function assignmentVariable(vm: number, host: number): string {
  return `x${vm}_${host}`;
}

function terms(all: readonly Term[]): readonly string[] {
  const some = all.filter(([factor]) => factor !== 0);
  return some.map(([factor, name]) => `${factor < 0 ? '-' : '+'} ${Math.abs(factor)} ${name}`);
}

/** Puts ten terms on each line, because LP parsers limit the line length. */
function wrapTerms(words: readonly string[]): string {
  const lines: string[] = [];
  for (let at = 0; at < words.length; at += 10) lines.push(words.slice(at, at + 10).join(' '));
  return lines.join('\n ');
}
