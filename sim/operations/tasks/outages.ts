/** Hosts that fail, hang or are shut down, and what operators do then. */
import type { SimHost } from '../../world/world.ts';
import { whileFenced } from '../operator/fencing.ts';
import { canCommit } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { removeHost } from './cluster.ts';
import { migrate } from './migrations.ts';
import { bringUp, claim } from './recovery.ts';
import { stop } from './vms.ts';

/**
 * The VM's host loses power, loses its agent, or hangs. Recovery is left to the patrol task and to
 * fencing.
 */
export function* failHost(op: Operator, vm: string): Script {
  const host = op.hostOf(vm);
  if (host === undefined || !isWhole(op)) return;
  const machine = op.site.machine(host);
  const forUs = op.drawUs(op.site.features.has('fencing') ? 12 : 6, 25);
  const how = op.random.below(4);
  if (how === 0) machine.hang(forUs);
  else if (how === 1) machine.stopAgent(forUs);
  else machine.powerOff(forUs, how === 2);
  yield* op.sleep(0, 1);
}

/**
 * Two operators react to the same alarm. The second claims the VM after it runs again, perhaps
 * while its new agent is down.
 */
export function* claimTwice(op: Operator, vm: string): Script {
  const dead = op.hostOf(vm);
  if (dead === undefined || !isWhole(op)) return;
  function* both(dead: SimHost): Script {
    const first = yield* claimAndStart(op, vm, dead);
    if (first === undefined) return;
    if (op.chance(60)) op.site.machine(first).stopAgent(op.drawUs(2, 8));
    yield* op.sleep(0, 3);
    const second = op.pick(op.agents.filter((host) => host !== first));
    if (second === undefined) return;
    if ((yield* claim(op, vm, dead, second)).ok) yield* bringUp(op, vm, second);
  }
  yield* whileFenced(op, dead, both(dead));
}

/** The source's agent dies at some phase of a migration, and returns to find the destination dead. */
export function* loseBothEnds(op: Operator, vm: CatalogVm): Script {
  const source = op.hostOf(vm.name);
  if (source === undefined || !isWhole(op)) return;
  const { site } = op;
  const fatal = op.pick(['committing', 'committing', 'verifying', 'verifying', 'stopAndCopy']);
  let destination = null as SimHost | null;
  const watch = site.agents.node(source)?.view.events$.subscribe((event) => {
    if (event.type !== 'migration' || event.status.guest !== vm.name) return;
    if (event.status.phase !== fatal || destination !== null || site.isCalm) return;
    destination = site.world.hostNamed(event.status.to);
    const afterUs = op.chance(50) ? 0 : op.drawUs(0, 0.06);
    source.after(afterUs, 'fault', () => site.machine(source).stopAgent(op.drawUs(0.5, 2)));
  });
  yield* migrate(op, vm);
  watch?.unsubscribe();
  if (destination === null) return;
  yield* op.sleep(0, op.chance(50) ? 0.05 : 1.5);
  site.machine(destination).powerOff(op.drawUs(8, 12), false);
  yield* op.sleep(4);
  yield* bringUp(op, vm.name);
}

/** The destination loses its power as it takes the VM over, so that the source's frozen copy may be the last. */
export function* loseDestination(op: Operator, vm: CatalogVm): Script {
  const { site } = op;
  if (!isWhole(op)) return;
  let isArmed = true;
  site.journal.on('entry', (host, { vm: name, now }) => {
    const hasArrived = name === vm.name && now?.owner === host.name && now.by.type === 'migrated';
    if (!isArmed || !hasArrived || site.isCalm) return;
    isArmed = false;
    const afterUs = op.drawUs(0, op.pick([0, 0.003, 0.02]) ?? 0);
    host.after(afterUs, 'fault', () => site.machine(host).powerOff(op.drawUs(8, 12), false));
  });
  // The migration's command does not answer while its destination is away.
  perform(site.world, migrate(op, vm), () => {});
  yield* op.sleep(4);
  isArmed = false;
  yield* bringUp(op, vm.name);
}

/** A host hangs, loses its VM and perhaps its place in the cluster, and returns. */
export function* hangAndReturn(op: Operator, vm: string): Script {
  const hung = op.hostOf(vm);
  if (hung === undefined || !isWhole(op)) return;
  const machine = op.site.machine(hung);
  if (op.chance(60)) machine.stopAgent(0);
  machine.hang(op.drawUs(1, 5));
  function* meanwhile(hung: SimHost): Script {
    yield* op.sleep(2);
    const at = op.pick(op.agents);
    if (at !== undefined && op.chance(30)) yield* removeHost(op, at, hung);
    const claimant = yield* claimAndStart(op, vm, hung);
    if (claimant !== undefined && op.chance(50)) yield* stop(op, vm);
  }
  yield* whileFenced(op, hung, meanwhile(hung));
  yield* op.sleep(6);
}

/**
 * Gives a fenced host its storage back. Any VM process that its agent knows and left alive
 * continues to run.
 */
export function* reconnect(op: Operator, host: SimHost): Script {
  if (!op.site.machine(host).isIsolated || !(yield* canCommit(op, host))) return;
  // The agent logs each VM that has not answered yet, and cannot judge such a VM before it does.
  while ((op.site.agents.node(host)?.view.unresponsivePidByVm.size ?? 0) > 0) yield* op.sleep(1);
  yield* op.sleep(3);
  op.site.copies.killForgotten(op.site.copies.on(host));
  op.site.machine(host).setIsolated(false);
}

/** Each host ends its guests, and a moment later its agent. The last ones do so without a quorum. */
export function* shutDownSite(op: Operator): Script {
  const { machines, copies } = op.site;
  const first = op.random.below(machines.length);
  const unlocks: (() => void)[] = [];
  try {
    for (const machine of [...machines.slice(first), ...machines.slice(0, first)]) {
      for (const copy of copies.on(machine.host)) copies.kill(copy);
      yield* op.sleep(0, 0.6);
      machine.powerOff(op.drawUs(0, 4), false);
      unlocks.push(machine.lock());
    }
  } finally {
    for (const unlock of unlocks) unlock();
  }
}

function* claimAndStart(op: Operator, vm: string, dead: SimHost): Script<SimHost | undefined> {
  const at = op.pick(op.agents);
  if (at === undefined || !(yield* claim(op, vm, dead, at)).ok) return undefined;
  yield* op.run(at, { type: 'start', vm, host: at.name });
  return at;
}

/** One outage at a time, or the cluster would spend most runs without a quorum. */
export function isWhole(op: Operator): boolean {
  return op.agents.length === op.site.world.hosts.length;
}
