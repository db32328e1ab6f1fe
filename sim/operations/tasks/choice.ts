/** Draws an operator's next task from the features of the seed. */

import type { Feature } from '../features.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { changeEngine, changeVoters, leaveTogether } from './cluster.ts';
import { loseDirectory, reinstallVoters, takeBackups } from './directories.ts';
import { beginDisaster } from './disaster.ts';
import { causeFreeze } from './freezes.ts';
import { holdEvacuation, holdMigration } from './holds.ts';
import { changeProtection, outlastLease } from './leases.ts';
import { maintainHost, rebootHost } from './maintenance.ts';
import { migrate } from './migrations.ts';
import { makeMistake } from './mistakes.ts';
import { pauseAWhile, resumeDuringMigration, takeSnapshot } from './monitor.ts';
import {
  claimTwice,
  failHost,
  hangAndReturn,
  loseBothEnds,
  loseDestination,
  shutDownSite,
} from './outages.ts';
import { anyPlan } from './plans.ts';
import { powerFailure } from './power-failure.ts';
import { rebootAllInOrder, rebootInOrder } from './reboots.ts';
import { damageRecord } from './records.ts';
import { release } from './releases.ts';
import { repairAnyHost } from './repair.ts';
import { startStrayWriter } from './strays.ts';
import { stopAgentsTogether, suspendFailover } from './suspension.ts';
import { restartWithVirsh, useVirsh } from './virsh.ts';
import { crash, redefine, restart, startMissingVm, startTwice } from './vms.ts';

export interface Task {
  /** Null: every seed has the task. */
  readonly needs: Feature | null;
  readonly weight: number;
  /** The task may change the members, their data directories or the engine. None begins during a disaster. */
  readonly altersCluster?: true;
  readonly run: (op: Operator, vm: CatalogVm) => Script<unknown>;
}

const TASKS: Readonly<Record<string, Task>> = {
  patrol: { needs: null, weight: 6, run: startMissingVm },
  repair: { needs: null, weight: 2, altersCluster: true, run: repairAnyHost },
  migrate: { needs: 'migrations', weight: 10, run: migrate },
  plan: { needs: 'plans', weight: 4, run: (op, { name }) => anyPlan(op, name) },
  restart: { needs: 'restarts', weight: 3, run: (op, { name }) => restart(op, name) },
  startTwice: { needs: 'restarts', weight: 1, run: (op, { name }) => startTwice(op, name) },
  crash: { needs: 'restarts', weight: 1, run: (op, { name }) => crash(op, name) },
  redefine: { needs: 'restarts', weight: 1, run: redefine },
  pause: { needs: 'monitor', weight: 3, run: pauseAWhile },
  resume: { needs: 'monitor', weight: 2, run: resumeDuringMigration },
  snapshot: { needs: 'monitor', weight: 3, run: takeSnapshot },
  mistake: {
    needs: 'mistakes',
    weight: 4,
    altersCluster: true,
    run: (op, { name }) => makeMistake(op, name),
  },
  failHost: { needs: 'outages', weight: 3, run: (op, { name }) => failHost(op, name) },
  claimTwice: { needs: 'outages', weight: 1, run: (op, { name }) => claimTwice(op, name) },
  loseBothEnds: { needs: 'outages', weight: 2, run: loseBothEnds },
  loseDestination: { needs: 'outages', weight: 3, run: loseDestination },
  failover: { needs: 'fencing', weight: 5, run: (op, { name }) => failHost(op, name) },
  hang: {
    needs: 'hangs',
    weight: 3,
    altersCluster: true,
    run: (op, { name }) => hangAndReturn(op, name),
  },
  outlastLease: { needs: 'protection', weight: 30, run: outlastLease },
  causeFreeze: { needs: 'protection', weight: 20, run: causeFreeze },
  powerFailure: { needs: 'protection', weight: 3, run: powerFailure },
  changeProtection: { needs: 'protection', weight: 5, run: changeProtection },
  suspendFailover: { needs: 'protection', weight: 8, run: suspendFailover },
  stopAgents: { needs: 'protection', weight: 3, run: stopAgentsTogether },
  shutDown: { needs: 'shutdowns', weight: 1, run: shutDownSite },
  backUp: { needs: 'lostDirectories', weight: 1, altersCluster: true, run: takeBackups },
  loseDirectory: {
    needs: 'lostDirectories',
    weight: 2,
    altersCluster: true,
    run: (op, { name }) => loseDirectory(op, name),
  },
  damageRecord: { needs: 'damagedRecords', weight: 12, run: damageRecord },
  reinstallVoters: {
    needs: 'secondBootstrap',
    weight: 2,
    altersCluster: true,
    run: reinstallVoters,
  },
  changeVoters: { needs: 'voterChanges', weight: 5, altersCluster: true, run: changeVoters },
  leaveTogether: { needs: 'voterChanges', weight: 1, altersCluster: true, run: leaveTogether },
  changeEngine: { needs: 'engineChanges', weight: 2, altersCluster: true, run: changeEngine },
  disaster: { needs: 'disaster', weight: 12, altersCluster: true, run: beginDisaster },
  maintain: { needs: 'maintenance', weight: 6, run: (op, { name }) => maintainHost(op, name) },
  reboot: { needs: 'maintenance', weight: 2, run: (op) => rebootHost(op, 'web') },
  rebootInOrder: { needs: 'reboots', weight: 8, run: rebootInOrder },
  rebootAllInOrder: { needs: 'reboots', weight: 1, run: rebootAllInOrder },
  hold: { needs: 'holds', weight: 12, run: holdMigration },
  holdPlan: { needs: 'holds', weight: 3, run: (op, { name }) => holdEvacuation(op, name) },
  release: { needs: 'releases', weight: 8, run: release },
  stray: { needs: 'strayWriters', weight: 8, run: (op) => startStrayWriter(op) },
  virsh: { needs: 'domains', weight: 5, run: useVirsh },
  restartWithVirsh: { needs: 'domains', weight: 1, run: restartWithVirsh },
  migrateDomain: { needs: 'domains', weight: 10, run: migrate },
};

export function drawTask(op: Operator): Task & { readonly name: string } {
  const weightedTasks = Object.entries(TASKS).flatMap(([name, task]) => {
    const isOn = task.needs === null || op.site.features.has(task.needs);
    const isBlocked = task.altersCluster && op.site.absences.isOpen;
    return Array.from({ length: isOn && !isBlocked ? task.weight : 0 }, () => ({ name, ...task }));
  });
  return op.pick(weightedTasks) as (typeof weightedTasks)[number];
}
