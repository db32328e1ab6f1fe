/**
 * Writes a placement problem as a mixed-integer program in LP format. A proof of optimality is
 * valid only if the model has every rule and cost that the evaluator has.
 */
import type { Problem, Tie } from '../problem.ts';

export function linearModel(problem: Problem): string {
  const { hosts, vms, resources, balances, moveCosts, ties } = problem;
  const costs: string[] = [];
  const rules: string[] = [];
  const all = [...vms.keys()];
  const load = (host: number, resource: number): readonly string[] =>
    terms(all.map((vm) => [vms[vm]?.needs[resource] ?? 0, on(vm, host)]));
  for (const vm of all) {
    rules.push(`${[...hosts.keys()].map((host) => on(vm, host)).join(' + ')} = 1`);
    const { host: first, moveCost, allowed } = vms[vm] ?? { host: 0, moveCost: 0, allowed: null };
    for (const host of hosts.keys()) {
      if (allowed?.[host] === 0) rules.push(`${on(vm, host)} = 0`);
      const cost = moveCost * moveCosts.perVm + (moveCosts.between?.[first]?.[host] ?? 0);
      if (host !== first) costs.push(...terms([[cost, on(vm, host)]]));
    }
  }
  for (const [host, { capacity, safety }] of hosts.entries()) {
    for (const [resource, { isTransient, loadWeight }] of resources.entries()) {
      const held = vms.filter((vm) => isTransient && vm.host === host);
      const stays = held.reduce((sum, { needs }) => sum + (needs[resource] ?? 0), 0);
      const candidates = all.filter((vm) => !isTransient || vms[vm]?.host !== host);
      const coming = terms(candidates.map((vm) => [vms[vm]?.needs[resource] ?? 0, on(vm, host)]));
      if (coming.length > 0) rules.push(`${join(coming)} <= ${(capacity[resource] ?? 0) - stays}`);
      const over = `s${host}_${resource}`;
      rules.push(`${join([...load(host, resource), `- ${over}`])} <= ${safety[resource]}`);
      costs.push(...terms([[loadWeight, over]]));
    }
    for (const [at, { against, of, target, weight }] of balances.entries()) {
      // The variable `lacking` is this host's shortfall of resource `of` under the balance rule:
      // lacking >= target * (free amount of `against`) - (free amount of `of`).
      const lacking = `b${host}_${at}`;
      const taken = all.map((vm): Term => {
        const { needs = [] } = vms[vm] ?? {};
        return [target * (needs[against] ?? 0) - (needs[of] ?? 0), on(vm, host)];
      });
      const free = target * (capacity[against] ?? 0) - (capacity[of] ?? 0);
      rules.push(`${join([...terms(taken), `+ ${lacking}`])} >= ${free}`);
      costs.push(...terms([[weight, lacking]]));
    }
  }
  for (const service of new Set(vms.map((vm) => vm.service))) {
    const own = all.filter((vm) => vms[vm]?.service === service);
    const stay = own.map((vm) => `+ ${on(vm, vms[vm]?.host ?? 0)}`);
    if (moveCosts.perService > 0) rules.push(`${join([...stay, '+ most'])} >= ${own.length}`);
  }
  costs.push(...terms([[moveCosts.perService, 'most']]));
  const zones: string[] = [];
  for (const [at, tie] of ties.entries()) rules.push(...tieRules(tie, at, zones));
  const whole = [...all.flatMap((vm) => [...hosts.keys()].map((host) => on(vm, host))), ...zones];
  return [
    ...[
      'Minimize',
      `cost: ${join(costs)}`,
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
function tieRules(tie: Tie, at: number, zones: string[]): readonly string[] {
  const { members } = tie;
  const hostsOf = new Map<number, number[]>();
  for (const [host, zone] of tie.zones.entries()) {
    hostsOf.set(zone, [...(hostsOf.get(zone) ?? []), host]);
  }
  const within = (vms: readonly number[], hosts: readonly number[], sign: '+' | '-') =>
    vms.flatMap((vm) => hosts.map((host) => `${sign} ${on(vm, host)}`));
  const places = [...hostsOf];
  const used = places.map(([zone]) => `z${at}_${zone}`);
  if (tie.type === 'apart') {
    return places.map(([, hosts]) => `${join(within(members, hosts, '+'))} <= ${tie.most}`);
  }
  if (tie.type === 'near') {
    return places.flatMap(([, hosts]) =>
      members.map((vm) => {
        return `${join([...within([vm], hosts, '+'), ...within(tie.others, hosts, '-')])} <= 0`;
      }),
    );
  }
  zones.push(...used);
  if (tie.type === 'spread') {
    const least = Math.min(tie.least, members.length);
    return [
      ...places.map(
        ([zone, hosts]) => `${join([`z${at}_${zone}`, ...within(members, hosts, '-')])} <= 0`,
      ),
      `${used.join(' + ')} >= ${least}`,
    ];
  }
  return [
    ...places.flatMap(([zone, hosts]) =>
      members.map((vm) => `${join([...within([vm], hosts, '+'), `- z${at}_${zone}`])} <= 0`),
    ),
    `${used.join(' + ')} = 1`,
  ];
}

type Term = readonly [number, string];

/** The variable that is 1 when `vm` is on `host`. */
export function on(vm: number, host: number): string {
  return `x${vm}_${host}`;
}

function terms(all: readonly Term[]): readonly string[] {
  const some = all.filter(([factor]) => factor !== 0);
  return some.map(([factor, name]) => `${factor < 0 ? '-' : '+'} ${Math.abs(factor)} ${name}`);
}

/** Puts ten terms on each line, because LP parsers limit the line length. */
function join(words: readonly string[]): string {
  const lines: string[] = [];
  for (let at = 0; at < words.length; at += 10) lines.push(words.slice(at, at + 10).join(' '));
  return lines.join('\n ');
}
