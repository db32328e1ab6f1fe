/**
 * The abilities of each kind of guest. A move consults this table, never a kind's name. Only code that makes a guest
 * from a command line or a definition asks for the name, because each kind has settings of its own.
 *
 * The default comparison is not here, because it differs between two moves of one guest: see `comparesBefore` in
 * `hypervisor.ts`.
 */
export const GUEST_KINDS = ['memory', 'qemu'] as const;
export type GuestKind = (typeof GUEST_KINDS)[number];

export interface GuestAbilities {
  /** The guest can run at its destination before all of its memory is there. */
  readonly postcopy: boolean;
  /** The incoming guest's process outlives the agents. A QEMU ends with the stream that it loads. */
  readonly regain: boolean;
}

export const ABILITIES: Readonly<Record<GuestKind, GuestAbilities>> = {
  memory: { postcopy: false, regain: true },
  qemu: { postcopy: true, regain: false },
};
