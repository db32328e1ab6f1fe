/** A host's QEMU: its binary, its settings, and the features that it supports. */
import type { Completion } from '../../util/errors.ts';

/** How to run QEMU on this host. */
export interface QemuBinary {
  readonly binary: string;
  /** Arguments placed before all others, such as `-L` paths. */
  readonly args: readonly string[];
  /** Variables that override the agent's environment. */
  readonly env: Readonly<Record<string, string>>;
  readonly allow?: QemuAllowed | undefined;
}

/** What a migration or a VM's definition may ask of this host. Users and groups are names or numbers. */
export interface QemuAllowed {
  /** The users that QEMU may run as, `root` included. Default: all. */
  readonly users?: readonly string[] | null;
  /** The groups that QEMU may have besides its user's own. Default: none if `users` is set, else all. */
  readonly groups?: readonly string[] | null;
  /** Where missing directories and pid files are created; default /run, /var/log, /var/tmp, /tmp. */
  readonly directories?: readonly string[];
  /** The only files and directories that a VM may name, besides firmware. Default: all. */
  readonly paths?: readonly string[] | null | undefined;
}

/** The default of `qemu.allow.directories`. */
export const DEFAULT_ALLOWED_DIRECTORIES: readonly string[] = [
  '/run',
  '/var/log',
  '/var/tmp',
  '/tmp',
];

/** The default of `migrations.directUnderKvm`. */
export const DEFAULT_DIRECT_UNDER_KVM: boolean = true;

/** How this host connects the VMs that it starts or receives. */
export interface NetworkSettings {
  /** The bridges, macvtap parents and prepared taps that VMs may use. A final `*` matches any ending. */
  readonly allow: readonly string[];
  /** The program, and its first arguments, that connects what dwcp cannot. Empty means none. */
  readonly hook: readonly string[];
}

export const DEFAULT_NETWORK: NetworkSettings = { allow: ['*'], hook: [] };

export interface QemuSettings {
  readonly network?: Partial<NetworkSettings> | undefined;
  readonly qemu?: QemuBinary | undefined;
  /**
   * Whether dwcp may copy the shared RAM of KVM guests itself; default {@link DEFAULT_DIRECT_UNDER_KVM}.
   */
  readonly directUnderKvm?: boolean | undefined;
}

/** The machine types and CPU features that a host's QEMU supports. An absent key means unknown. */
export interface QemuCapabilities {
  /** The values that this QEMU supports for each key of `GuestDescription.machine`. */
  readonly machine: Readonly<Record<string, readonly string[]>>;
  /**
   * The available CPU features by accelerator. An empty list: that accelerator does not work here.
   */
  readonly cpuFeatures: Readonly<Record<string, readonly string[]>>;
}

export interface QemuCapabilityProbe {
  /** Queries QEMU's capabilities. Completes when it answers or after a few seconds; never fails. */
  queryCapabilities(done: Completion<void>): void;
  /** The capabilities that QEMU reported. Empty until it has answered. */
  offer(): QemuCapabilities;
}
