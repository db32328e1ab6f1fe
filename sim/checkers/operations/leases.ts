/**
 * Checks that a VM is claimed for an expired lease only once its old process is gone or frozen, and
 * that this process never runs again, and none of its writes lands. A guard may know only protected VMs, and must be told the truth.
 */
import { storageOf } from '../../hypervisor/disk/storage.ts';
import type { VolumeClient } from '../../hypervisor/disk/storage-link.ts';
import { isBeingSaved } from '../../hypervisor/libvirt/memory-files.ts';
import type { Copy } from '../../operations/journal.ts';
import type { Site } from '../../operations/site/site.ts';

export class LeaseClaims {
  readonly #site: Site;
  /** The processes whose VM was claimed from under them. */
  #superseded: readonly Copy[] = [];
  /** Those, and the processes that had exited by then and left writes behind. */
  readonly #supersededWriters = new Set<VolumeClient>();
  /** For each guarded process, how many recoveries there had been when another was asked for. */
  readonly #earlierRecoveriesByCopy = new Map<Copy, number>();

  constructor(site: Site) {
    this.#site = site;
    const { journal, copies, world } = site;
    const judged = new Set<string>();
    const everProtected = new Set<string>();
    journal.on('asked', (_, { call: { command } }) => {
      if (command.type === 'protect') everProtected.add(command.vm);
      if (command.type === 'recover') this.#noteGuardedCopies();
    });
    journal.on('proposed', (host, { command }) => {
      const stranger =
        command.type === 'renew' && command.vms.find(({ vm }) => !everProtected.has(vm));
      if (stranger) world.violate('leases', `${host.name} covers the unprotected ${stranger.vm}`);
    });
    journal.on('entry', (_, { vm, now }) => {
      if (now?.by.type !== 'claimed' || now.by.operator !== 'lease') return;
      // Only the first host to apply a claim counts, because the others may do so much later.
      if (judged.has(`${vm} ${now.epoch}`)) return;
      judged.add(`${vm} ${now.epoch}`);
      const { from } = now.by;
      const oldCopies = copies.of(vm).filter(({ process }) => process.host === from);
      world.sometimes('a VM was claimed for an expired lease');
      for (const { process } of oldCopies)
        world.sometimes(`a ${process.isFrozenByGuard ? 'frozen' : 'parked'} VM was claimed`);
      this.#superseded = [...this.#superseded, ...oldCopies];
      for (const { process } of oldCopies) this.#supersededWriters.add(process);
      this.#checkWaitingWrites(vm, from);
    });
    for (const host of world.hosts) {
      storageOf(host).link.onLanded = (writer) => {
        world.sometimes('a write landed after an outage of its storage');
        if (this.#supersededWriters.has(writer) && !site.machine(host).isIsolated)
          world.violate(
            'late-writes',
            `a write of ${writer.vm} on ${host.name} lands after a claim`,
          );
      };
    }
  }

  isSuperseded(copy: Copy): boolean {
    return this.#superseded.includes(copy);
  }

  /** A forced recovery ends a parked process, because it cannot know whether that was claimed. */
  isParkedThroughRecovery(copy: Copy): boolean {
    const { absences, copies } = this.#site;
    const earlierRecoveries = this.#earlierRecoveriesByCopy.get(copy) ?? Infinity;
    return absences.recoveries > earlierRecoveries && !copies.wasExecuting(copy);
  }

  #checkWaitingWrites(vm: string, from: string): void {
    const { world } = this.#site;
    const host = world.hostNamed(from);
    const { link } = storageOf(host);
    for (const writer of [...link.writers].filter((each) => each.vm === vm)) {
      this.#supersededWriters.add(writer);
      world.sometimes('a VM with held writes was claimed', link.isBlocked);
      if (!link.isBlocked && !this.#site.machine(host).isIsolated)
        world.violate(
          'late-writes',
          `${vm} was claimed, and ${from} does not hold back its writes`,
        );
    }
  }

  #noteGuardedCopies(): void {
    const { protection, absences, world } = this.#site;
    for (const guard of world.hosts.flatMap((host) => protection?.guardOf(host) ?? []))
      for (const copy of guard.vms.flatMap((vm) => guard.copyOf(vm) ?? []))
        if (!this.isParkedThroughRecovery(copy))
          this.#earlierRecoveriesByCopy.set(copy, absences.recoveries);
  }

  check(): string | null {
    const { protection, world, machines } = this.#site;
    if (protection === null) return null;
    // `SavedMemoryUse` checks that a process that is being saved neither runs nor has its images.
    const loose = this.#superseded.find(
      ({ process }) =>
        process.isAlive && !process.isFrozen && !process.isFrozenByGuard && !isBeingSaved(process),
    );
    if (loose && !machines[loose.process.simHost.index]?.isIsolated)
      return `${loose.process.vm} was claimed, and its process on ${loose.process.host} is not frozen`;
    for (const host of world.hosts) {
      const guard = protection.guardOf(host);
      const thawed = guard.vms.find(
        (vm) => vm.isParked && guard.copyOf(vm)?.process.isFrozen === false,
      );
      if (thawed) return `the guard of ${host.name} takes ${thawed.reference.name} for parked`;
    }
    return null;
  }
}
