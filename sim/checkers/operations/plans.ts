/**
 * Checks that plans report correctly: a VM reported as moved has left its host, an evacuation lists
 * every VM that it leaves behind, and a stopped plan starts no migration. Neither a plan nor a
 * start may break a VM's placement rules, and no VM boots on a host that lacks its bridge.
 */
import type { GuestStatus } from '../../../src/api.ts';
import type { Plan } from '../../../src/ports/placement.ts';
import type { Call } from '../../operations/operator/commands.ts';
import { mayRunOn } from '../../operations/site/catalog.ts';
import type { Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

interface Place {
  readonly host: SimHost;
  readonly status: GuestStatus;
}

export function watchPlans(site: Site): void {
  const { journal, world, agents } = site;
  /** Where the VMs were when a plan was asked for, by call and then by plan. */
  const before = new Map<Call | string, readonly Place[]>();
  const stopped = new Map<string, { readonly plan: Plan; readonly incarnation: number }>();
  journal.on('asked', (_, { call }) => {
    if (call.command.type !== 'proposePlan') return;
    const places = world.hosts.flatMap((host) => {
      return [...(agents.node(host)?.view.guests.values() ?? [])].map((status) => ({
        host,
        status,
      }));
    });
    before.set(call, places);
  });
  journal.on('answered', ({ incarnation }, { call, outcome }) => {
    if (!outcome.ok) return;
    const plan = outcome.value as Plan;
    if (call.command.type === 'proposePlan') before.set(plan.id, before.get(call) ?? []);
    if (call.command.type === 'stopPlan') stopped.set(plan.id, { plan, incarnation });
  });
  journal.on('planEnded', (host, { plan }) => {
    const stop = stopped.get(plan.id);
    const lie =
      (before.get(plan.id) ?? [])
        .map((place) => findFalsePlanStatus(site, plan, place))
        .find(Boolean) ??
      (stop?.incarnation === host.incarnation
        ? findMigrationBegunAfterStop(stop.plan, plan)
        : null);
    if (lie) world.violate('plans', `the plan to ${plan.goal.type} ${plan.goal.subject} ${lie}`);
  });
  watchRules(site);
  journal.on('booting', (host, { vm }) => {
    if (!agents.guests(host).hasBridge)
      world.violate('plans', `${vm} boots on ${host.name}, which lacks its bridge`);
  });
}

/**
 * Returns what the plan misreports about a VM that still runs as the same process in the same
 * epoch, or null.
 */
function findFalsePlanStatus({ agents }: Site, plan: Plan, { host, status }: Place): string | null {
  const { name, pid, epoch } = status;
  const now = agents.node(host)?.view.guests.get(name);
  const { runner } = agents.log.vm(name);
  if (now?.pid !== pid || now.epoch !== epoch || runner?.host !== host.name) return null;
  const migration = plan.moves.find(({ vm }) => vm === name);
  // A host that returns late may list a VM that was claimed, which the plan then finds at its new host.
  if (migration?.state === 'moved' && migration.to !== host.name)
    return `calls ${name} moved, which still runs on ${host.name}`;
  const isNamed = migration !== undefined || plan.stays.some(({ vm }) => vm === name);
  const isEvacuated = plan.goal.type === 'evacuate' && plan.goal.subject === host.name;
  return isEvacuated && !isNamed ? `says nothing of ${name}, which it leaves behind` : null;
}

function findMigrationBegunAfterStop(atStop: Plan, atEnd: Plan): string | null {
  const late = atEnd.moves.find(({ state }, at) => {
    return state !== 'stopped' && ['waiting', 'stopped'].includes(atStop.moves[at]?.state ?? '');
  });
  return late === undefined ? null : `went on with ${late.vm} after it was stopped`;
}

/** Simulated operators obey the placement rules, so any violation is an agent's fault. */
function watchRules({ journal, world, vms }: Site): void {
  const judge = (name: string, host: SimHost, isMigration: boolean): void => {
    const vm = vms.find((each) => each.name === name);
    if (vm === undefined || (mayRunOn(vm, host) && !(isMigration && vm.rules.isPinned))) return;
    world.violate('plans', `${name} goes to ${host.name} against its rules`);
  };
  journal.on('booting', (host, { vm }) => judge(vm, host, false));
  journal.on('entry', (_, { vm, now }) => {
    if (now?.migration) judge(vm, world.hostNamed(now.migration.to), true);
  });
}
