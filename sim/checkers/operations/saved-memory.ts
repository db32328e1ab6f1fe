/**
 * Checks that a parked VM neither runs nor takes its images back once its save has begun, and that
 * its saved memory runs only if no other process has run since, and only under a committed renewal.
 */
import type { GuestProcess } from '../../hypervisor/guest-process.ts';
import { isBeingSaved, savedProcessOf } from '../../hypervisor/libvirt/memory-files.ts';
import { holdsDiskLock } from '../../hypervisor/qemu/disk-locks.ts';
import type { Site } from '../../operations/site/site.ts';

export class SavedMemoryUse {
  readonly #site: Site;
  readonly #continued = new WeakSet<GuestProcess>();
  /** As "VM EPOCH": the runs that needed no lease at some time, or were covered by one. */
  readonly #allowedRuns = new Set<string>();

  constructor(site: Site) {
    this.#site = site;
  }

  check(): string | null {
    if (this.#site.protection === null || this.#site.libvirt === null) return null;
    for (const { process } of this.#site.copies.liveCopies) {
      const problem = problemOfSave(process) ?? this.#problemOfRestore(process);
      if (problem !== null) return `${process.vm} on ${process.host} ${problem}`;
    }
    return null;
  }

  #problemOfRestore(process: GuestProcess): string | null {
    const saved = savedProcessOf(process);
    if (saved === undefined || this.#continued.has(process)) return null;
    const { agents, world } = this.#site;
    const { vm, instance, simHost, epoch } = process;
    const later = agents.log.intervals.find(
      (run) => run.vm === vm && Number(run.instance) > saved.instance && run.instance !== instance,
    );
    if (later) return `has memory from before its run on ${later.host}`;
    const knowledge = agents.node(simHost)?.vms.knowledge;
    const run = `${vm} ${epoch}`;
    const log = knowledge?.log();
    const needsNoLease = log?.suspension.isActive || knowledge?.isProtected(vm) === false;
    if (needsNoLease || log?.hostLeases.covers(vm)) this.#allowedRuns.add(run);
    if (!process.isExecuting) return null;
    this.#continued.add(process);
    world.sometimes('a parked VM continued from its saved memory');
    return this.#allowedRuns.has(run) ? null : 'continues from its saved memory without a lease';
  }
}

function problemOfSave(process: GuestProcess): string | null {
  if (!process.isAlive || !isBeingSaved(process)) return null;
  if (process.runs) return 'runs while it is being saved';
  return holdsDiskLock(process) ? 'has taken its images back while it is being saved' : null;
}
