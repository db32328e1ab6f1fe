/**
 * Checks that no VM boots on a host that is shutting down or lacks its mounts, and that a host is
 * told to go down only when no VM runs there unreported.
 */

import type { ShutdownProgress } from '../../../src/ports/shutdown.ts';
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import { SHUTDOWN_TIMEOUT_MS, type Site } from '../../operations/site/site.ts';
import type { SimHost } from '../../world/world.ts';

export function watchShutdowns(site: Site): void {
  const { journal, world, copies, agents } = site;
  /** For each host whose agent has begun a shutdown, the VMs that it owned then. */
  const owned = new Map<SimHost, readonly string[]>();
  const isFailover = (host: SimHost, vm: string): boolean =>
    agents.node(host)?.ownership.get(vm)?.by.type === 'claimed';
  journal.on('agentStarted', (host) => owned.delete(host));
  journal.on('answered', (host, { call: { command }, outcome }) => {
    if (command.type !== 'prepareShutdown' || !outcome.ok) return;
    const entries = agents.node(host)?.log.machine.vmsOwnedOrArrivingOn(host.name) ?? [];
    if (!owned.has(host))
      owned.set(
        host,
        entries.map(({ vm, epoch }) => `${vm} ${epoch}`),
      );
    const { isOver, remaining, killed } = outcome.value as ShutdownProgress;
    if (!isOver) return;
    world.sometimes('a guest that ignored its power button was killed', killed.length > 0);
    for (const { process, isForgotten } of copies.on(host)) {
      if (!process.isExecuting || isForgotten || remaining.includes(process.vm)) continue;
      world.violate('shutdowns', `${host.name} may go down, but ${process.vm} still runs there`);
    }
  });
  journal.on('buttonsPressed', (host) => {
    const left = copies
      .on(host)
      .find(({ process }) => process.kind === 'qemu' && process.isExecuting);
    if (left === undefined || (isShutdownOverdue(site, host) && !site.isCalm)) return;
    world.violate(
      'shutdowns',
      `${host.name} goes down without an agent, and ${left.process.vm} still runs there`,
    );
  });
  journal.on('copyEnded', (host, { copy: { process } }) => {
    const isClean = process instanceof SimQemu && process.hasShutDown;
    world.sometimes('a guest shut down without an agent', isClean && host.up && !agents.node(host));
  });
  journal.on('booting', (host, { vm }) => {
    if (!site.machine(host).isMounted) {
      world.violate('mounts', `${vm} boots on ${host.name}, whose storage is not mounted`);
    }
    // A start that was registered before, or a failover that has claimed its VM, goes on.
    const epoch = agents.node(host)?.ownership.get(vm)?.epoch;
    if (epoch === undefined || isFailover(host, vm)) return;
    if (owned.get(host)?.includes(`${vm} ${epoch}`) !== false) return;
    world.violate('shutdowns', `${vm} boots on ${host.name}, which is shutting down`);
  });
}

/** Whether the guests of a host that is shutting down have had all their time, less 1% for clock drift. */
export function isShutdownOverdue(site: Site, host: SimHost): boolean {
  const { shutdownSinceUs } = site.machine(host);
  if (shutdownSinceUs === null) return false;
  // The clock of a host with a guard may run faster, and the agent has no other.
  const clockRate = 1 + Math.max(0, site.protection?.guardOf(host).driftPpm ?? 0) / 1e6;
  return (site.world.nowUs - shutdownSinceUs) * clockRate >= SHUTDOWN_TIMEOUT_MS * 990;
}
