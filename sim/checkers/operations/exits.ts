/**
 * Checks that an agent exits by itself only after a disk failure, a replaced data directory, a
 * forced recovery, or its removal from the cluster. A removed host's agent must leave no managed
 * VM running.
 */
import { RestartNeededError } from '../../../src/actors/consensus/cluster-errors.ts';
import type { Site } from '../../operations/site/site.ts';

export function watchExits({ journal, world, agents, copies, machines }: Site): void {
  const leaving = new Set<string>();
  journal.on('asked', (_, { call: { command } }) => {
    if (command.type !== 'group') return;
    const { change } = command;
    if (change.type === 'remove' || change.type === 'replace') leaving.add(change.host);
  });
  journal.on('agentExited', (host, { error, hadStarted }) => {
    if (error instanceof RestartNeededError) return;
    if (!hadStarted || agents.hostsWithDiskErrors.has(host) || machines[host.index]?.hasLostRecords)
      return;
    if (!leaving.has(host.name)) return world.violate('exits', `${host.name}: ${error.message}`);
    const left = copies
      .on(host)
      .find(({ process }) => process.runs && !process.isFrozen && !process.wasReleased);
    if (left === undefined) return;
    world.violate('exits', `${host.name} leaves ${left.process.vm} running: ${error.message}`);
  });
}
