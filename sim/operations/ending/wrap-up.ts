/**
 * After the faults are healed, one operator repairs the site using only commands. Each stage has a
 * deadline.
 */

import { pbftQuorumOf } from '../../../src/protocols/consensus/quorum.ts';
import type { Custody } from '../../checkers/operations/custody.ts';
import { libvirtLeftover } from '../../checkers/operations/domains.ts';
import type { Unanswered } from '../../checkers/operations/unanswered.ts';
import type { SimHost } from '../../world/world.ts';
import { canCommit } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { declareSnapshots } from '../tasks/disks.ts';
import { endBrokenPostcopies, pauseAWhile, resume } from '../tasks/monitor.ts';
import { reconnect } from '../tasks/outages.ts';
import { defineAgain } from '../tasks/records.ts';
import { bringUp } from '../tasks/recovery.ts';
import { needsRepair, repair } from '../tasks/repair.ts';
import { setSuspended } from '../tasks/suspension.ts';
import { recoverNeedlessly, restoreVm } from './backups.ts';
import { demand, holds } from './demand.ts';
import { hangSharedStorage, rewireFenceDevice } from './devices.ts';
import { drill } from './drills.ts';
import { epilogue } from './epilogue/epilogue.ts';
import { runRandomIncident } from './incidents.ts';
import { leaseDrill } from './leases.ts';
import { rebootDrill, reopenHosts } from './maintenance.ts';
import { shutdownDrill } from './reboots.ts';
import { awaitRestarts, endDrill } from './restarts.ts';
import { savedMemoryDrill } from './saved-memory.ts';
import { survivalDrill } from './survival.ts';

export interface FinalChecks {
  readonly custody: Custody;
  readonly unanswered: Unanswered;
}

/** Returns why the site cannot be expected to recover, or null once it has. */
export function* wrapUp(op: Operator, { custody, unanswered }: FinalChecks): Script<string | null> {
  const { site } = op;
  while (site.absences.isOpen) yield* op.sleep(1);
  // A watchdog that a fault has starved may still reset its host.
  yield* op.sleep(2 + (site.protection?.graceMs ?? 0) / 1000);
  if (site.isBootstrappedTwice) return 'a quorum of the voters was reinstalled';
  let isQuorumLost = false;
  yield* demand(op, 'quorum-commits', 150, function* () {
    const obstacle = yield* repairCluster(op);
    isQuorumLost = obstacle !== null && hasLostQuorum(op);
    return isQuorumLost ? null : obstacle;
  });
  if (isQuorumLost) return 'a quorum of the voters lost their data directories';
  for (const host of site.world.hosts) yield* reconnect(op, host);
  if (site.features.has('maintenance')) yield* reopenHosts(op);
  if (site.protection !== null) yield* demand(op, 'way-out', 30, () => setSuspended(op, false));
  yield* demand(op, 'custody', 90, function* () {
    endBrokenPostcopies(op);
    yield* op.sleep(0);
    return custody.findUnresolvedMismatch();
  });
  yield* awaitRestarts(op);
  // A command from the time of the faults may remove a host even after the repair.
  const isHostMissing = (): boolean =>
    op.agents.some((at) => op.members(at).length < site.world.hosts.length);
  yield* demand(op, 'way-out', 90, function* () {
    const obstacle = isHostMissing() ? yield* repairCluster(op) : null;
    return obstacle ?? (yield* startAll(op, custody));
  });
  yield* demand(
    op,
    'answers',
    90,
    holds(op, () => unanswered.find()),
  );
  if (isHostMissing()) yield* demand(op, 'quorum-commits', 150, () => repairCluster(op));
  yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  for (const vm of site.unrecordedDisks) {
    yield* defineAgain(op, vm);
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  }
  yield* demand(op, 'way-out', 60, () => declareSnapshots(op));
  if (site.libvirt !== null)
    yield* demand(
      op,
      'leftovers',
      60,
      holds(op, () => libvirtLeftover(site)),
    );
  if (site.protection !== null) {
    if (site.libvirt !== null && op.chance(40)) yield* savedMemoryDrill(op);
    else yield* op.chance(35) ? survivalDrill(op) : leaseDrill(op);
    yield* demand(op, 'quorum-commits', 150, () => repairCluster(op));
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
    return null;
  }
  if (site.features.has('hungStorage')) yield* hangSharedStorage(op);
  if (site.features.has('fenceDevices')) {
    yield* rewireFenceDevice(op);
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  }
  if (site.features.has('restarts')) {
    yield* endDrill(op);
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  }
  if (site.features.has('reboots')) {
    yield* shutdownDrill(op);
    yield* demand(op, 'quorum-commits', 150, () => repairCluster(op));
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  }
  if (site.features.has('maintenance')) yield* rebootDrill(op);
  else yield* runRandomIncident(op);
  for (const machine of site.machines) machine.endOutageEarly();
  yield* demand(op, 'way-out', 60, () => startAll(op, custody));
  yield* drill(op);
  yield* demand(
    op,
    'custody',
    30,
    holds(op, () => custody.findUnresolvedMismatch()),
  );
  if (site.features.has('backups')) {
    yield* demand(op, 'quorum-commits', 150, () => repairCluster(op));
    yield* demand(op, 'way-out', 60, () => startAll(op, custody));
    yield* recoverNeedlessly(op);
    yield* restoreVm(op);
    yield* demand(op, 'way-out', 90, () => startAll(op, custody));
  }
  function* settle(): Script {
    yield* demand(op, 'quorum-commits', 150, () => repairCluster(op));
    yield* demand(op, 'way-out', 90, () => startAll(op, custody));
  }
  if (site.features.has('epilogue')) yield* epilogue(site, settle);
  else if (site.features.has('monitor') && site.features.has('sharedRam')) {
    // Among the random tasks, a paused VM seldom reaches the switchover of the direct path.
    yield* settle();
    for (const vm of site.vms) yield* pauseAWhile(op, vm);
  }
  return null;
}

/** Returns null once the cluster commits for every host. */
function* repairCluster(op: Operator): Script<string | null> {
  const { machines, world } = op.site;
  const isLed = (host: SimHost): boolean => (op.status(host)?.leader ?? null) !== null;
  const led = op.agents.filter(isLed);
  // Reinstalled hosts may have replaced all the others.
  const at = op.pick(led.filter((host) => !machines[host.index]?.hasLostRecords)) ?? op.pick(led);
  if (at === undefined || !(yield* canCommit(op, at)))
    return `nothing is committed: ${problems(op)}`;
  for (const host of world.hosts) {
    const obstacle = needsRepair(op, at, host) ? yield* repair(op, at, host) : null;
    if (obstacle !== null) return `${host.name} cannot be repaired: ${obstacle}`;
  }
  for (const host of world.hosts) {
    if (!(yield* canCommit(op, host)))
      return `nothing is committed for ${host.name}: ${problems(op)}`;
  }
  return null;
}

function* startAll(op: Operator, custody: Custody): Script<string | null> {
  const { vms, copies } = op.site;
  for (const { name } of vms) {
    resume(op, name);
    if (custody.unsettled(name) === null) continue;
    const obstacle = yield* bringUp(op, name);
    if (obstacle !== null) return `${name} does not start: ${obstacle}`;
  }
  copies.killForgotten(copies.liveCopies);
  return vms.map(({ name }) => custody.unsettled(name)).find((problem) => problem !== null) ?? null;
}

/**
 * Only voters whose data directories the operators destroyed count as lost. A voter that halted by
 * itself does not.
 */
function hasLostQuorum(op: Operator): boolean {
  const { machines } = op.site;
  const intact = machines.filter(({ hasLostRecords }) => !hasLostRecords).map(({ host }) => host);
  const views = intact.flatMap((host) => op.status(host) ?? []);
  return views.some(({ voters, consensus }) => {
    const left = intact.filter(({ name }) => voters.includes(name)).length;
    return consensus?.engine === 'pbft'
      ? left < pbftQuorumOf(voters.length)
      : 2 * left <= voters.length;
  });
}

function problems(op: Operator): string {
  const hostProblems = op.site.machines.map(({ host, exit }) => {
    return `${host.name}: ${op.status(host)?.problem ?? exit?.message ?? 'no problem'}`;
  });
  return hostProblems.join('; ');
}
