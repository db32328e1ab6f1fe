/** A host's QEMU: its binary, its settings, and the features that it supports. */
import type { Completion } from '../../util/errors.ts';

/** The QEMU of a host. */
export interface QemuBinary {
  readonly binary: string;
  /** Arguments placed before all others, such as `-L` paths. */
  readonly args: readonly string[];
  /** Variables that override the agent's environment. */
  readonly env: Readonly<Record<string, string>>;
}

/** The default of `migrations.directUnderKvm`. */
export const DIRECT_UNDER_KVM: boolean = true;

export interface QemuSettings {
  readonly qemu?: QemuBinary | undefined;
  /** VMs under KVM may take the direct path; default {@link DIRECT_UNDER_KVM}. */
  readonly directUnderKvm?: boolean | undefined;
}

/** The machine types and CPU features that a host's QEMU supports. An absent key means unknown. */
export interface QemuOffer {
  /** The keys are those of `GuestDescription.machine`. */
  readonly machine: Readonly<Record<string, readonly string[]>>;
  /** An empty list means that the accelerator does not work on the host. */
  readonly cpuFeatures: Readonly<Record<string, readonly string[]>>;
}

export interface QemuProbe {
  /** Completes when QEMU has answered, or after a few seconds. Never fails. */
  ask(done: Completion<void>): void;
  /** Empty until QEMU has answered. */
  offer(): QemuOffer;
}
