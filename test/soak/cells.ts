/** The combinations that the soak test runs: every step x victim x fault x guest. */
import type { Draw } from '../integration/faults/draw.ts';
import { migrationSteps, type Step } from './steps.ts';

export const GUESTS = ['memory', 'qemu'] as const;
export const VICTIMS = ['source', 'destination', 'third', 'leader'] as const;
export const FAULTS = ['kill', 'stop', 'cutQuorum', 'cutPeer'] as const;

export type GuestKind = (typeof GUESTS)[number];
export type Victim = (typeof VICTIMS)[number];
/**
 * The faults, in order: `kill -9` and a restart; SIGSTOP for three election timeouts; a partition
 * from both other hosts; a partition from the other side of the migration (or from the source, for
 * an uninvolved host).
 */
export type Fault = (typeof FAULTS)[number];

export interface Cell extends Step {
  readonly guest: GuestKind;
  readonly victim: Victim;
  readonly fault: Fault;
}

export interface Choice {
  readonly guests: readonly GuestKind[];
  readonly victims: readonly Victim[];
  readonly faults: readonly Fault[];
  /** Selects the steps whose name contains this text. Null selects all. */
  readonly step: string | null;
}

export function cellsOf({ guests, victims, faults, step }: Choice): readonly Cell[] {
  return guests.flatMap((guest) =>
    migrationSteps()
      .filter((each) => step === null || `${each.side} ${each.step}`.includes(step))
      .flatMap((each) =>
        victims.flatMap((victim) => faults.map((fault) => ({ ...each, guest, victim, fault }))),
      ),
  );
}

/**
 * Shuffles by the seed, but keeps each kind of guest together, because a cluster serves only one
 * kind.
 */
export function shuffledCells(cells: readonly Cell[], draw: Draw): readonly Cell[] {
  return GUESTS.flatMap((guest) => draw.shuffled(cells.filter((cell) => cell.guest === guest)));
}

export function nameOf({ guest, fault, victim, side, step }: Cell): string {
  return `${guest}: ${fault} the ${victim} while the ${side} stands ${step}`;
}
