/** The abilities of each kind of guest. Code outside the hypervisors consults this table, never a kind's name. */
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
