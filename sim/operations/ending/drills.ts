/**
 * During faults any command may be refused, but on a healthy cluster it must work. Each run
 * therefore ends with a drill: one operation that has to succeed.
 */
import type { GroupChange } from '../../../src/api.ts';
import { faultyReplicasMax, PBFT_MEMBERS_MIN } from '../../../src/protocols/consensus/quorum.ts';
import type { SimHost } from '../../world/world.ts';
import { canCommit, errorTextOf } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { type CatalogVm, mayRunOn } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { changeGroup } from '../tasks/cluster.ts';
import { migrate } from '../tasks/migrations.ts';
import { runPlan } from '../tasks/plans.ts';
import { bringUp } from '../tasks/recovery.ts';
import { demand, holds } from './demand.ts';

type Drill = (op: Operator, vm: CatalogVm, host: SimHost) => Script;

const DRILLS: readonly Drill[] = [
  restart,
  migrateVm,
  evacuate,
  loseHost,
  loseHost,
  loseVoters,
  changeCluster,
];
/** Links and the hosts' views of each other may lag behind the last repair. */
const RETRY_SECONDS = 25;
const OFF_US = 200 * SECOND_US;

export function* drill(op: Operator): Script {
  const vm = op.pick(op.site.vms) as CatalogVm;
  const host = op.hostOf(vm.name);
  if (host !== undefined) yield* (op.pick(DRILLS) as Drill)(op, vm, host);
  for (const machine of op.site.machines) machine.endOutageEarly();
}

function* restart(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const stopped = yield* op.run(host, {
    type: 'stop',
    vm,
    force: op.chance(50),
  });
  if (!stopped.ok) op.site.world.violate('drill', `${vm} does not stop: ${errorTextOf(stopped)}`);
  yield* demand(op, 'drill', RETRY_SECONDS, () => bringUp(op, vm));
}

function* migrateVm(op: Operator, vm: CatalogVm): Script {
  yield* demand(op, 'drill', RETRY_SECONDS, function* () {
    const migrationResult = yield* migrate(op, vm);
    return migrationResult === null || migrationResult.ok
      ? null
      : `${vm.name} does not migrate: ${errorTextOf(migrationResult)}`;
  });
}

function* evacuate(op: Operator, vm: CatalogVm, host: SimHost): Script {
  const hasTarget = op.agents.some((other) => other !== host && mayRunOn(vm, other));
  if (vm.rules.isPinned || op.hasLocalDisk(vm.name) || !hasTarget) return;
  yield* demand(op, 'drill', RETRY_SECONDS, function* () {
    const at = isPbft(op, host) ? host : (op.pick(op.agents) ?? host);
    const plan = yield* runPlan(op, at, { type: 'evacuate', subject: host.name });
    const isLeft = op.listed(host, vm.name)?.migrationId === null;
    return plan === null || isLeft ? `${vm.name} is not evacuated: ${JSON.stringify(plan)}` : null;
  });
}

/**
 * Requires that a dead host's VM runs again: through fencing if the site has it, and otherwise
 * through an operator's claim.
 */
function* loseHost(op: Operator, vm: CatalogVm, host: SimHost): Script {
  const hasTarget = op.agents.some((other) => other !== host && mayRunOn(vm, other));
  if (op.hasLocalDisk(vm.name) || !hasTarget || tolerated(op, host) === 0) return;
  const machine = op.site.machine(host);
  if (op.chance(50)) machine.stopAgent(OFF_US);
  else machine.powerOff(OFF_US, op.chance(50));
  const isBack = (): string | null =>
    op.hostOf(vm.name) === undefined ? `fencing does not restart ${vm.name}` : null;
  if (op.site.features.has('fencing')) yield* demand(op, 'drill', 60, holds(op, isBack));
  else yield* demand(op, 'drill', 60, () => bringUp(op, vm.name));
}

/** Stops as many voters as the cluster tolerates, and requires that the rest still commit. */
function* loseVoters(op: Operator, _: CatalogVm, host: SimHost): Script {
  const voters = op.status(host)?.voters ?? [];
  const others = op.agents.filter((other) => other !== host && voters.includes(other.name));
  for (const voter of others.slice(0, tolerated(op, host)))
    op.site.machine(voter).stopAgent(OFF_US);
  yield* demand(op, 'quorum-commits', 40, function* () {
    return (yield* canCommit(op, host)) ? null : `a quorum of ${voters.join(', ')} commits nothing`;
  });
}

function* changeCluster(op: Operator, _: CatalogVm, at: SimHost): Script {
  const newcomer = op.members(at).find(({ vote }) => vote === 'no')?.host;
  const engine = isPbft(op, at) ? 'raft' : 'pbft';
  if (newcomer === undefined && (op.status(at)?.voters.length ?? 0) < PBFT_MEMBERS_MIN) return;
  const idle = op.members(at).find(({ vote, vms }) => vote === 'yes' && vms.length === 0)?.host;
  let change: GroupChange = { type: 'consensus', engine };
  if (newcomer !== undefined) change = { type: 'add', host: newcomer };
  if (newcomer !== undefined && idle !== undefined && op.chance(60)) {
    change = { type: 'replace', host: idle, by: newcomer };
  }
  yield* demand(op, 'drill', 40, function* () {
    let changed = yield* changeGroup(op, at, change);
    const voter = /on a voter: ([^,\s]+)/.exec(errorTextOf(changed))?.[1];
    if (voter !== undefined)
      changed = yield* changeGroup(op, op.site.world.hostNamed(voter), change);
    return changed.ok ? null : `group ${change.type} fails: ${errorTextOf(changed)}`;
  });
}

export function tolerated(op: Operator, host: SimHost): number {
  const voters = op.status(host)?.voters.length ?? 1;
  return isPbft(op, host) ? faultyReplicasMax(voters) : Math.floor((voters - 1) / 2);
}

export function isPbft(op: Operator, host: SimHost): boolean {
  return op.status(host)?.consensus?.engine === 'pbft';
}
