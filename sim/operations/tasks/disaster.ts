/**
 * A quorum of the voters is permanently lost, perhaps with commits that no survivor has seen. The
 * operator recovers the cluster, claims the VMs and takes the hosts back. Faults go on meanwhile,
 * and so does the other operators' work on VMs.
 */
import { claimAndStartVms } from '../../../src/protocols/recovery/claim-host.ts';
import type { SimHost } from '../../world/world.ts';
import { demand, holds } from '../ending/demand.ts';
import { canCommit, errorTextOf, hostNamedInError } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { replaceDirectory } from '../site/data-directory.ts';
import { INTERRUPTIONS, type Interruption, interrupt } from '../site/interruptions.ts';
import { confirm, isUnconfirmed } from './confirmation.ts';
import { migrate } from './migrations.ts';
import { isWhole } from './outages.ts';

/** The story runs beside the operators' tasks, and the healing does not end it. */
export function* beginDisaster(op: Operator): Script {
  const { absences, world } = op.site;
  function* story(): Script {
    const isRecovered = yield* loseQuorum(op);
    // The fault phase is seldom long enough for two.
    if (isRecovered && op.site.isCalm && op.chance(30)) yield* loseQuorum(op);
  }
  absences.open();
  perform(world, story(), () => absences.close());
  yield* op.sleep(0);
}

function* loseQuorum(op: Operator): Script<boolean> {
  const { absences, world, vms } = op.site;
  absences.open();
  const voters = yield* settledVoters(op);
  if (voters.length < 2) return false;
  yield* strike(op, drawLost(op, voters));
  if (!(yield* recover(op))) return false;
  const survivors = world.hosts.filter((host) => !absences.hosts.includes(host));
  if (op.chance(50)) yield* disturb(op, survivors);
  for (const host of survivors) yield* demand(op, 'recovery', 60, () => commitsFor(op, host));
  const at = op.pick(survivors) as SimHost;
  for (const dead of absences.hosts) if (op.chance(70)) yield* claimAll(op, at, dead);
  // The manual has them return one at a time, because together they may be the old cluster's quorum.
  for (const host of absences.hosts) yield* rejoin(op, host);
  for (const { name } of vms) if (isUnconfirmed(op, name)) yield* confirm(op, at, name);
  return true;
}

/** Empty unless every host is a member with its own records, has caught up, and names the same Raft voters. */
function* settledVoters(op: Operator): Script<readonly string[]> {
  const { world, machines } = op.site;
  if (!isWhole(op) || machines.some(({ hasLostRecords }) => hasLostRecords)) return [];
  for (const host of world.hosts) if (!(yield* canCommit(op, host))) return [];
  const voters = op.status(world.hostAt(0))?.voters ?? [];
  const agrees = (host: SimHost): boolean => {
    const [status, members] = [op.status(host), op.members(host)];
    return (
      status?.consensus?.engine === 'raft' &&
      status.voters.join() === voters.join() &&
      members.length === world.hosts.length &&
      members.every(({ host, vote }) => vote === (voters.includes(host) ? 'yes' : 'no'))
    );
  };
  return world.hosts.every(agrees) ? voters : [];
}

/** Half of the voters or more, but never all of them. */
function drawLost(op: Operator, voters: readonly string[]): readonly SimHost[] {
  const count = op.random.between(Math.ceil(voters.length / 2), voters.length - 1);
  const first = op.random.below(voters.length);
  return [...voters, ...voters]
    .slice(first, first + count)
    .map((name) => op.site.world.hostNamed(name));
}

/** The hosts fail during a migration. */
function* strike(op: Operator, lost: readonly SimHost[]): Script {
  const { site } = op;
  const { network } = site.world;
  const side = lost.map(({ index }) => index);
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
  for (let polls = 0; polls < 1_000 && isMigrating && !isDue(); polls += 1) yield* op.sleep(0.002);
  yield* op.sleep(0, op.pick([0.005, 0.05]));
  // An operator keeps a host off until a claim ends, and a claim on a hung host would never end.
  const isFencing = site.machines.some(({ isLocked }) => isLocked);
  for (const host of lost) {
    const machine = site.machine(host);
    if (op.chance(70) || !machine.isPowered || isFencing) machine.powerOff(0, op.chance(50));
    else {
      machine.hang(0);
      machine.setIsolated(true);
    }
    site.absences.keep(host);
  }
  if (isPartitioned) network.cut(side, false, -1);
}

/** False if the cluster still has a quorum, because its voters changed at the last moment. */
function* recover(op: Operator): Script<boolean> {
  const { absences, world } = op.site;
  const before = absences.recoveries;
  const survivors = world.hosts.filter((host) => !absences.hosts.includes(host));
  for (const host of survivors) if (op.chance(25)) op.site.machine(host).stopAgent(op.drawUs(0, 2));
  yield* op.sleep(1, 4);
  let at = op.pick(survivors) as SimHost;
  let isDone = false;
  yield* demand(op, 'recovery', 90, function* () {
    if (absences.recoveries > before) return null;
    if (isDone) return `${at.name} does not come back with the recovered state`;
    const outcome = yield* op.run(at, { type: 'recover', isDryRun: false });
    isDone = outcome.ok;
    if (outcome.ok) {
      const hasFrozenCopy = outcome.value.vms.some(({ state }) => state === 'frozen');
      world.sometimes('a recovery left a frozen copy to the operator', hasFrozenCopy);
    }
    if (
      errorTextOf(outcome).includes('has a quorum') &&
      op.site.isCalm &&
      (yield* canCommit(op, at))
    )
      return null;
    // A command without an answer may have taken effect, so only a refusal sends the operator elsewhere.
    if (errorTextOf(outcome).includes('no usable copy')) at = op.pick(survivors) as SimHost;
    at = hostNamedInError(op, 'Run on', outcome) ?? at;
    return errorTextOf(outcome);
  });
  world.sometimes('a cluster was recovered', absences.recoveries > before);
  return absences.recoveries > before;
}

/** Faults hit the survivors while only some of them have the recovered state. */
function* disturb(op: Operator, survivors: readonly SimHost[]): Script {
  for (let left = op.random.between(1, 4); left > 0; left -= 1) {
    const kind = op.pick(INTERRUPTIONS) as Interruption;
    interrupt(op.site, kind, op.pick(survivors) as SimHost, op.drawUs(0, 3));
    yield* op.sleep(0, op.pick([0.01, 0.2, 2]));
  }
  op.site.world.sometimes('a fault interrupted a recovery');
}

export function* claimAll(op: Operator, at: SimHost, dead: SimHost): Script {
  const vms = op.site.vms.flatMap(({ name }) => (op.ownerOf(at, name) === dead ? name : []));
  const steps = claimAndStartVms(at.name, vms, ({ host }) => {
    op.site.world.sometimes('a claim of a whole host restarted a VM', host !== null);
  });
  for (let step = steps.next(); !step.done; ) {
    const command = step.value;
    step = steps.next(
      yield* op.run(at, command.type === 'claim' ? { ...command, from: dead.name } : command),
    );
  }
}

/** A host that was cut from its storage stays so until the faults have ended. */
function* rejoin(op: Operator, host: SimHost): Script {
  const { site } = op;
  const machine = site.machine(host);
  site.absences.release(host);
  yield* op.sleep(1, 3);
  // The agent meets the recovered cluster, and must kill the copies that it lost.
  const stale = (): string | null => {
    const other = op.agents.find((each) => each !== host && op.status(each)?.leader);
    const copy = site.copies.on(host).find(({ process }) => {
      const isFrozen = op.listed(host, process.vm)?.state !== 'running';
      return !isFrozen && other !== undefined && op.ownerOf(other, process.vm) !== host;
    });
    return copy === undefined ? null : `${host.name} keeps its old copy of ${copy.process.vm}`;
  };
  yield* demand(op, 'recovery', 60, holds(op, stale));
  if (op.chance(30) && (yield* canCommit(op, host)))
    site.world.violate('recovery', `${host.name} is back unasked`);
  if (op.chance(40)) {
    machine.powerOff(0, false);
    replaceDirectory(site, host, null);
    yield* op.sleep(0, 3);
  }
  machine.rejoin();
  yield* demand(op, 'recovery', 90, () => commitsFor(op, host));
  machine.hasLostRecords = false;
  site.world.sometimes('a host rejoined');
  site.world.sometimes('a host rejoined during faults', !site.isCalm);
}

function* commitsFor(op: Operator, host: SimHost): Script<string | null> {
  if (yield* canCommit(op, host)) return null;
  const problem = op.status(host)?.problem ?? op.site.machine(host).exit?.message;
  return `nothing is committed for ${host.name}: ${problem}`;
}
