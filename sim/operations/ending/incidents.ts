/**
 * Scripted failure sequences on a healthy cluster, where no other fault can excuse the agents or
 * disturb a long sequence. Each run has one such mishap, which may leave VMs stopped and hosts
 * powered off.
 */

import type { SimHost } from '../../world/world.ts';
import { errorTextOf, withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { changeGroup } from '../tasks/cluster.ts';
import { bringUp } from '../tasks/recovery.ts';
import { demand, holds } from './demand.ts';
import { tolerated } from './drills.ts';
import { abortAfterMarks, overwriteSource, useDivergedReplica, useStaleClone } from './volumes.ts';

interface Incident {
  readonly fits?: (op: Operator, vm: CatalogVm, host: SimHost) => boolean;
  readonly run: (op: Operator, vm: CatalogVm, host: SimHost) => Script;
}

const INCIDENTS: readonly Incident[] = [
  { run: failBoot },
  { run: holdStopUp },
  { run: pinAfterProposal },
  { run: interruptPlan, fits: (op, _, host) => tolerated(op, host) > 0 },
  { run: nameWrongHost, fits: (op, _, host) => tolerated(op, host) > 0 },
  { run: removeLastDisks, fits: (op, { name }) => op.hasLocalDisk(name) },
  { run: overwriteSource, fits: (op, { name }) => op.hasLocalDisk(name) },
  { run: abortAfterMarks, fits: (op, { name }) => op.hasLocalDisk(name) },
  { run: useStaleClone, fits: hasSharedDisk },
  { run: useDivergedReplica, fits: hasSharedDisk },
  {
    run: loseDestination,
    fits: (op, { spec, rules }, host) =>
      spec.kind === 'qemu' && !rules.isPinned && tolerated(op, host) > 0,
  },
  { run: flap, fits: (op, _, host) => op.site.features.has('fencing') && tolerated(op, host) > 0 },
];

export function* runRandomIncident(op: Operator): Script {
  const choices = INCIDENTS.flatMap(({ fits = () => true, run }) => {
    const scripts = op.site.vms.flatMap((vm) => {
      const host = op.hostOf(vm.name);
      return host !== undefined && fits(op, vm, host) ? [run(op, vm, host)] : [];
    });
    return scripts.length === 0 ? [] : [scripts];
  });
  yield* op.pick(op.pick(choices) ?? []) ?? [];
}

function hasSharedDisk(op: Operator, { name }: CatalogVm): boolean {
  return name === 'db' && !op.hasLocalDisk(name);
}

/** A start that fails leaves no entry in the log. */
function* failBoot(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  if (!(yield* op.run(host, { type: 'stop', vm, force: true })).ok) return;
  op.site.failingBoots.add(host);
  const started = yield* op.run(host, { type: 'start', vm, host: host.name });
  if (op.site.failingBoots.delete(host)) return;
  const leftover = (): string | null =>
    op.ownerOf(host, vm) === null ? null : `${vm} keeps its entry after: ${errorTextOf(started)}`;
  yield* demand(op, 'mishap', 10, holds(op, leftover));
}

/** A stop request that the network delays must not stop the VM's next run. */
function* holdStopUp(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const { world } = op.site;
  const leader = op.status(host)?.leader;
  const at = op.pick(op.agents.filter((other) => other !== host && other.name !== leader));
  if (at === undefined) return;
  const stop = { type: 'stop', vm, force: true } as const;
  world.network.cut([at.index], true, 1);
  let isAnswered = false;
  op.begin(at, stop, () => {
    isAnswered = true;
  });
  yield* op.sleep(0.05);
  yield* op.run(host, stop);
  const started = yield* op.run(host, { type: 'start', vm, host: host.name });
  world.network.cut([at.index], true, -1);
  while (!isAnswered) yield* op.sleep(0.2);
  if (!started.ok || op.listed(host, vm) !== null) return;
  world.violate('mishap', `a stop from before the start of ${vm} has ended it`);
}

/**
 * A plan must obey the placement rules in force when it runs, not those from when it was proposed.
 */
function* pinAfterProposal(op: Operator, { name: vm, rules }: CatalogVm, host: SimHost): Script {
  const goal = { type: 'evacuate', subject: host.name } as const;
  const proposed = yield* op.run(host, { type: 'proposePlan', goal });
  if (!proposed.ok) return;
  const pin = { type: 'setRules', vm, rules: { ...rules, isPinned: true } } as const;
  if ((yield* withConsent(op, host, pin)).ok) {
    yield* op.sleep(1);
    yield* op.run(host, { type: 'runPlan', planId: proposed.value.id });
    yield* awaitPlans(op, host);
    if (op.hostOf(vm) !== host) op.site.world.violate('mishap', `a plan moved the pinned ${vm}`);
  }
  yield* withConsent(op, host, { type: 'setRules', vm, rules });
}

/** A plan must end even if a destination's agent stops just as the migration begins. */
function* interruptPlan(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const goal = { type: 'evacuate', subject: host.name } as const;
  const proposed = yield* op.run(host, { type: 'proposePlan', goal });
  const migration = proposed.ok ? proposed.value.moves.find((each) => each.vm === vm) : undefined;
  if (!proposed.ok || migration === undefined) return;
  yield* op.run(host, { type: 'runPlan', planId: proposed.value.id });
  for (let polls = 0; polls < 200 && op.listed(host, vm)?.migrationId === null; polls += 1) {
    yield* op.sleep(0.005);
  }
  op.site.machine(op.site.world.hostNamed(migration.to)).stopAgent(op.drawUs(0, 3));
  yield* awaitPlans(op, host);
}

function* awaitPlans(op: Operator, host: SimHost): Script {
  const running = (): string | null =>
    op.plans(host).every(({ state }) => state === 'ended') ? null : 'a plan does not end';
  yield* demand(op, 'mishap', 120, holds(op, running));
}

/** While the owner's agent is away, an operator who has missed the VM's last move claims it from another host. */
function* nameWrongHost(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const at = op.pick(op.agents.filter((other) => other !== host));
  const named = op.pick(op.agents.filter((other) => other !== host && other !== at));
  if (at === undefined || named === undefined) return;
  op.site.machine(host).stopAgent(3 * SECOND_US);
  yield* op.sleep(0.5, 2);
  const claimed = yield* op.run(at, { type: 'claim', vm, from: named.name });
  if (!claimed.ok) return;
  op.site.world.violate('mishap', `a claim from ${named.name} took ${vm} from ${host.name}`);
}

/** Removing the host that holds a VM's only disks must fail, even while no VM runs there. */
function* removeLastDisks(op: Operator, { name }: CatalogVm, host: SimHost): Script {
  for (const { name: vm } of op.site.vms) {
    if (op.hostOf(vm) === host) yield* op.run(host, { type: 'stop', vm, force: true });
  }
  const removed = yield* changeGroup(op, host, { type: 'remove', host: host.name });
  if (removed.ok) op.site.world.violate('mishap', `${host.name} left with the disks of ${name}`);
}

/**
 * The destination is partitioned just as it becomes the owner, may run the VM, and then loses
 * power.
 */
function* loseDestination(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const { world, agents } = op.site;
  const to = op.pick(op.agents.filter((other) => other !== host));
  if (to === undefined) return;
  let isWatching = true;
  let isCut = false;
  agents.node(to)?.ownership.onChange((changed, now) => {
    if (!isWatching || isCut || changed !== vm || now?.owner !== to.name) return;
    isCut = true;
    world.network.cut([to.index], true, 1);
  });
  const options = { to: to.name, ...(op.hasLocalDisk(vm) && { disks: 'copy' as const }) };
  op.begin(host, { type: 'migrate', vm, options }, () => {
    isWatching = false;
  });
  while (isWatching && !isCut) yield* op.sleep(0.01);
  if (!isCut) return;
  yield* op.sleep(0, 0.5);
  world.network.cut([to.index], true, -1);
  op.site.machine(to).powerOff(op.drawUs(2, 8), false);
  if (op.chance(50)) op.site.machine(host).stopAgent(0);
  yield* op.sleep(3);
  yield* bringUp(op, vm);
}

/**
 * A host hangs until it is declared dead, returns before it is fenced, and soon restarts its agent.
 */
function* flap(op: Operator, _: CatalogVm, host: SimHost): Script {
  const machine = op.site.machine(host);
  const isCalledDead = (at: SimHost): boolean =>
    op
      .members(at)
      .some((member) => member.host === host.name && member.health === 'dead' && !member.connected);
  machine.hang(30 * SECOND_US);
  while (machine.isHung && !op.agents.every(isCalledDead)) yield* op.sleep(0.2);
  yield* op.sleep(1);
  machine.endOutageEarly();
  yield* op.sleep(4, 6);
  machine.stopAgent(op.drawUs(1, 2.5));
  yield* op.sleep(3);
}
