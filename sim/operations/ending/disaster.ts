/**
 * The last part of some runs: a quorum of the voters is permanently lost, perhaps with commits that no
 * survivor has seen. The operator recovers the cluster, claims the VMs and takes the hosts back.
 */

import type { RecoveryReport } from '../../../src/ports/recovery.ts';
import { claimHost } from '../../../src/protocols/recovery/claim-host.ts';
import { recoveryOf } from '../../../src/protocols/recovery/record.ts';
import type { SimHost } from '../../world/host.ts';
import { commits, hostAfter, printed } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { replaceDirectory } from '../site/data-directory.ts';
import { INTERRUPTIONS, type Interruption, interrupt } from '../site/interruptions.ts';
import { changeGroup } from '../tasks/cluster.ts';
import { nameCurrentDisk } from '../tasks/disks.ts';
import { migrate } from '../tasks/migrations.ts';
import { demand, holds } from './demand.ts';

const RECOVER = { type: 'recover', isDryRun: false } as const;

export function* loseQuorum(op: Operator): Script {
  const { site } = op;
  const { world } = site;
  const at = op.pick(op.agents) as SimHost;
  const early = yield* op.run(at, RECOVER);
  if (early.ok) world.violate('recovery', `${at.name} recovered a cluster that had a quorum`);
  const { voters = [], consensus } = op.status(at) ?? {};
  if (consensus?.engine !== 'raft' || voters.length < 2) return;
  const lost = drawLost(op, voters);
  const survivors = world.hosts.filter((host) => !lost.includes(host));
  const unlocks = yield* strike(op, lost, survivors);
  for (const host of survivors) if (op.chance(25)) site.machine(host).stopAgent(op.drawUs(0, 2));
  yield* op.sleep(6);
  const report = yield* recover(op, survivors);
  const [first] = survivors as [SimHost];
  for (const host of survivors) yield* demand(op, 'recovery', 60, () => commitsFor(op, host));
  const log = site.agents.node(first)?.log.machine;
  world.sometimes(
    'a cluster was recovered twice',
    log !== undefined && recoveryOf(log).formerIdentities.length > 1,
  );
  for (const dead of lost) if (op.chance(70)) yield* claimAll(op, first, dead);
  for (const unlock of unlocks) unlock();
  for (const host of lost) site.machine(host).hurry();
  yield* op.sleep(15);
  for (const host of lost) {
    if (yield* commits(op, host)) world.violate('recovery', `${host.name} is back unasked`);
    yield* rejoin(op, host);
  }
  for (const { vm, needsConfirmation } of report.vms) {
    if (needsConfirmation) yield* confirm(op, first, vm);
  }
}

/** The hosts that have rejoined get their votes back, and the next disaster follows. */
export function* loseQuorumAgain(op: Operator): Script {
  const at = op.pick(op.agents) as SimHost;
  if (op.status(at)?.consensus?.engine !== 'raft') return;
  for (const { host } of op.members(at).filter(({ vote }) => vote === 'no')) {
    yield* demand(op, 'recovery', 40, function* () {
      return printed(yield* changeGroup(op, at, { type: 'add', host })) || null;
    });
  }
  yield* op.sleep(2);
  yield* loseQuorum(op);
}

/** A VM that was undefined by mistake comes back from a backup. */
export function* restoreVm(op: Operator): Script {
  const { world, vms } = op.site;
  const { name: vm, domain } = op.pick(vms) as CatalogVm;
  const at = op.hostOf(vm);
  if (at === undefined || domain || op.status(at)?.consensus?.engine !== 'raft') return;
  const backup = yield* op.run(at, { type: 'backup' });
  if (!backup.ok) return world.violate('recovery', `no backup: ${printed(backup)}`);
  if (!(yield* op.run(at, { type: 'stop', vm, force: true })).ok) return;
  yield* op.run(at, { type: 'define', vm, spec: null });
  const restored = yield* op.run(at, { type: 'restore', text: backup.value.text });
  if (!restored.ok || restored.value.restored.join() !== vm) {
    return world.violate('recovery', `${vm} was not restored: ${printed(restored)}`);
  }
  yield* confirm(op, at, vm);
}

/** Half of the voters or more, but never all of them. */
function drawLost(op: Operator, voters: readonly string[]): readonly SimHost[] {
  const count = op.random.between(Math.ceil(voters.length / 2), voters.length - 1);
  const first = op.random.below(voters.length);
  return [...voters, ...voters]
    .slice(first, first + count)
    .map((name) => op.site.world.hostNamed(name));
}

/** The hosts fail during a migration. Returns the functions that let them come back. */
function* strike(
  op: Operator,
  lost: readonly SimHost[],
  survivors: readonly SimHost[],
): Script<readonly (() => void)[]> {
  const { site } = op;
  const { network } = site.world;
  const side = survivors.map(({ index }) => index);
  const vm = op.pick(site.vms) as CatalogVm;
  const isPartitioned = op.chance(35);
  if (isPartitioned) {
    network.cut(side, false, 1);
    yield* op.sleep(6);
  }
  const source = op.hostOf(vm.name);
  let isMigrating = true;
  perform(site.world, migrate(op, vm), () => {
    isMigrating = false;
  });
  const phase = op.pick(['precopy', 'committing', 'committing', 'committing', 'verifying']);
  const isDue = (): boolean =>
    source !== undefined && op.migrations(source).some((each) => each.phase === phase);
  for (let looks = 0; looks < 2_000 && isMigrating && !isDue(); looks += 1) yield* op.sleep(0.002);
  yield* op.sleep(0, op.pick([0.005, 0.05]));
  const unlocks = lost.map((host) => {
    const machine = site.machine(host);
    if (op.chance(70)) machine.powerOff(0, op.chance(50));
    else {
      machine.hang(0);
      machine.setIsolated(true);
    }
    return machine.lock();
  });
  if (isPartitioned) network.cut(side, false, -1);
  return unlocks;
}

function* recover(op: Operator, survivors: readonly SimHost[]): Script<RecoveryReport> {
  let at = op.pick(survivors) as SimHost;
  let report = null as RecoveryReport | null;
  yield* demand(op, 'recovery', 90, function* () {
    const outcome = yield* op.run(at, RECOVER);
    report = outcome.ok ? outcome.value : null;
    at = hostAfter(op, 'Run on', outcome) ?? (op.pick(survivors) as SimHost);
    return outcome.ok ? null : printed(outcome);
  });
  op.site.world.sometimes('a cluster was recovered');
  const hasFrozenCopy = report?.vms.some(({ state }) => state === 'frozen') === true;
  op.site.world.sometimes('a recovery left a frozen copy to the operator', hasFrozenCopy);
  if (op.chance(60)) yield* disturb(op, survivors);
  yield* op.sleep(1);
  return report as RecoveryReport;
}

/** Faults hit the survivors while only some of them have the recovered state. */
function* disturb(op: Operator, survivors: readonly SimHost[]): Script {
  for (let left = op.random.between(1, 4); left > 0; left -= 1) {
    yield* op.sleep(0, op.pick([0.01, 0.2, 2]));
    const kind = op.pick(INTERRUPTIONS) as Interruption;
    interrupt(op.site, kind, op.pick(survivors) as SimHost, op.drawUs(0, 3));
  }
  op.site.world.sometimes('a fault interrupted a recovery');
  yield* op.sleep(3);
}

function* claimAll(op: Operator, at: SimHost, dead: SimHost): Script {
  const vms = op.site.vms.flatMap(({ name }) => (op.ownerOf(at, name) === dead ? name : []));
  const steps = claimHost(at.name, vms, ({ host }) => {
    op.site.world.sometimes('a claim of a whole host restarted a VM', host !== null);
  });
  for (let step = steps.next(); !step.done; ) {
    const { type, vm } = step.value;
    step = steps.next(
      yield* op.run(at, type === 'claim' ? { type, vm, from: dead.name } : { type, vm }),
    );
  }
}

function* rejoin(op: Operator, host: SimHost): Script {
  const { site } = op;
  const machine = site.machine(host);
  // The agent has met the recovered cluster, and must have killed the copies that it lost.
  const stale = (): string | null => {
    const other = op.agents.find(
      (each) => op.status(each)?.leader && !site.machine(each).isIsolated,
    );
    const copy = site.copies.on(host).find(({ process }) => {
      const isFrozen = op.listed(host, process.vm)?.state !== 'running';
      return !isFrozen && other !== undefined && op.ownerOf(other, process.vm) !== host;
    });
    return copy === undefined ? null : `${host.name} keeps its old copy of ${copy.process.vm}`;
  };
  yield* demand(op, 'recovery', 60, holds(op, stale));
  if (op.chance(40)) {
    machine.powerOff(0, false);
    replaceDirectory(site, host, null);
    yield* op.sleep(0, 5);
  }
  machine.rejoin();
  yield* demand(op, 'recovery', 90, () => commitsFor(op, host));
  machine.hasLostRecords = false;
  site.world.sometimes('a host rejoined');
  yield* op.sleep(5);
  machine.setIsolated(false);
}

/** The VM must not start before. The operator looks for its newest disk, as the error asks. */
function* confirm(op: Operator, at: SimHost, vm: string): Script {
  const { world } = op.site;
  const started = yield* op.run(at, { type: 'start', vm });
  if (started.ok) world.violate('recovery', `${vm} started before it was confirmed`);
  yield* demand(op, 'recovery', 30, function* () {
    return printed(yield* op.run(at, { type: 'confirm', vm })) || null;
  });
  const { spec } = op.site.vms.find(({ name }) => name === vm) as CatalogVm;
  const mayHaveMoved = spec.kind === 'qemu' && spec.localDisks.length > 0;
  if (mayHaveMoved && printed(started).includes('recovered')) yield* nameCurrentDisk(op, vm);
  world.sometimes('an unconfirmed VM was held back', printed(started).includes('vm confirm'));
}

function* commitsFor(op: Operator, host: SimHost): Script<string | null> {
  if (yield* commits(op, host)) return null;
  const problem = op.status(host)?.problem ?? op.site.machine(host).exit?.message;
  return `nothing is committed for ${host.name}: ${problem}`;
}
