/** Checks that no VM fails over, and no host is fenced, while failover is suspended. */
import type { Site } from '../../operations/site/site.ts';

export function watchSuspensions({ journal, world, agents }: Site): void {
  /** Only the first host to apply a claim counts, because the others may do so much later. */
  const judged = new Set<string>();
  journal.on('entry', (host, { vm, now }) => {
    if (now?.by.type !== 'claimed' || !['lease', 'fencing'].includes(now.by.operator)) return;
    if (judged.has(`${vm} ${now.epoch}`)) return;
    judged.add(`${vm} ${now.epoch}`);
    if (agents.node(host)?.log.machine.suspension.isActive)
      world.violate('suspension', `${vm} failed over while failover was suspended`);
  });
  journal.on('fencing', (host, { target, stage }) => {
    if (stage === 'begun' && agents.node(host)?.log.machine.suspension.isActive)
      world.violate('suspension', `${host.name} fences ${target.name} while failover is suspended`);
  });
}
