/**
 * What each kind of VM supports. Migration code consults this table and never branches on a kind's
 * name. Only code that creates a VM uses the name, because each kind has its own settings.
 *
 * Whether memory is compared before or after the switchover is not in this table, because that can
 * differ between two migrations of one VM: see `comparesBefore` in `vmm/stream.ts`.
 */
export const GUEST_KINDS = ['memory', 'qemu', 'libvirt', 'stopped'] as const;
/** A VM of any kind is `stopped` while it migrates without a process. */
export type MigratedKind = (typeof GUEST_KINDS)[number];
/** `memory` is the built-in test VM, and `libvirt` is a QEMU that libvirt runs. */
export type GuestKind = 'memory' | 'qemu' | 'libvirt';
/** The kinds in the public API, on which programs may switch. A domain is a `qemu` there. */
export type ProcessKind = Exclude<GuestKind, 'libvirt'>;

export interface GuestAbilities {
  /** The VM can run at its destination before all of its memory has arrived. */
  readonly postcopy: boolean;
  /**
   * Whether the half-received VM at the destination survives an agent restart, so that the
   * migration can continue into the same process. A QEMU does not: it exits when its migration
   * stream breaks.
   */
  readonly canReattach: boolean;
  /**
   * The VM runs while it migrates. If not, it has no memory and no downtime, so all of it is compared
   * before the commit, and nothing starts at its destination.
   */
  readonly isLive: boolean;
}

export const ABILITIES_BY_GUEST_KIND: Readonly<Record<MigratedKind, GuestAbilities>> = {
  memory: { postcopy: false, canReattach: true, isLive: true },
  qemu: { postcopy: true, canReattach: false, isLive: true },
  libvirt: { postcopy: false, canReattach: false, isLive: true },
  stopped: { postcopy: false, canReattach: false, isLive: false },
};
