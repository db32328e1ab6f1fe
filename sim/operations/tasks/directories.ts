/** Data directories that are backed up, restored and emptied while VMs live. */
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { backUp, replaceDirectory } from '../site/data-directory.ts';
import { isWhole } from './outages.ts';
import { bringUp } from './recovery.ts';

/**
 * Empties or restores the data directory of the VM's host, but only if the other voters still form
 * a quorum.
 */
export function* loseDirectory(op: Operator, vm: string): Script {
  const { site } = op;
  const host = op.hostOf(vm) ?? op.pick(op.agents);
  if (host === undefined || !isWhole(op)) return;
  if (site.machines.some(({ hasLostRecords }) => hasLostRecords)) return;
  if ((op.status(host)?.voters.length ?? 0) < 3) return;
  const backup = op.chance(60) ? (site.backups.get(host) ?? null) : null;
  if (backup?.incarnation === host.incarnation && !areVotersInStep(op, host)) return;
  replaceDirectory(site, host, backup);
  yield* op.sleep(1, 5);
  yield* bringUp(op, vm, op.chance(50) ? host : undefined);
}

/**
 * A restored backup from after the agent's last start is undetectable, and Raft does not survive a
 * voter that forgets entries held only by it and the leader. So such a backup is restored only
 * while all voters have the same log.
 */
function areVotersInStep(op: Operator, host: SimHost): boolean {
  const positionOf = (name: string): string => {
    const { term, leader, appliedIndex } = op.status(op.site.world.hostNamed(name)) ?? {};
    return leader ? `${term} ${leader} ${appliedIndex}` : name;
  };
  return (
    op.status(host)?.voters.every((name) => positionOf(name) === positionOf(host.name)) === true
  );
}

export function* takeBackups(op: Operator): Script {
  for (const host of op.site.world.hosts) {
    if (op.chance(50) || !op.site.backups.has(host)) op.site.backups.set(host, backUp(host));
  }
  yield* op.sleep(0);
}

/** All voters but one are reinstalled with their old configuration, and bootstrap a cluster of the same names. */
export function* reinstallVoters(op: Operator): Script {
  const { site } = op;
  const survivor = op.pick(op.agents);
  const voters = survivor === undefined ? [] : (op.status(survivor)?.voters ?? []);
  if (survivor === undefined || !voters.includes(survivor.name) || voters.length < 3) return;
  site.isBootstrappedTwice = true;
  if (op.chance(50)) site.machine(survivor).stopAgent(op.drawUs(2, 8));
  for (const name of voters) {
    if (name !== survivor.name) replaceDirectory(site, site.world.hostNamed(name), null);
  }
  yield* op.sleep(0);
}
