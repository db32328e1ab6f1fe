/** VMs that the cluster can start by name. Under `pbft` an agent starts and stops VMs on its own host only. */
import type { Completion, DwcpError } from '../util/errors.ts';
import type { Guest } from './hypervisor.ts';

export interface Vms {
  /**
   * Resolves once the group's log has the definition; null removes the definition. A running VM is not
   * touched. Rejects with `ERR_DWCP_USAGE`, `ERR_DWCP_LOCAL_DISK` for an undeclared writable disk, or `ERR_DWCP_NO_QUORUM`,
   * after which the definition may still come to count. `ERR_DWCP_UNSUPPORTED` names hosts that need an upgrade first, and
   * `ERR_DWCP_CONSENT` says how many more voters of a `pbft` group must define the same.
   */
  define(vm: string, definition: VmSpec | null): Promise<void>;
  /** The definitions in this host's copy of the log, by name. */
  list(): Promise<readonly DefinedVm[]>;
  /**
   * Starts `vm` on `host`, by default where placement says. Rejects with `ERR_DWCP_GUEST_STATE` while the VM runs,
   * `ERR_DWCP_NOT_OWNER` while a silent host owns the VM, and `ERR_DWCP_PLACEMENT` where the rules leave no host.
   */
  start(vm: string, options?: { readonly host?: string }): Promise<VmPlace>;
  /**
   * Presses the power button of `vm`, wherever the VM runs; `force` ends its process. Resolves once the log has no owner
   * for the VM, and rejects with `ERR_DWCP_TIMEOUT` after 20 s.
   */
  stop(vm: string, options?: StopOptions): Promise<VmPlace>;
}

export interface StopOptions {
  readonly force?: boolean;
  /**
   * The operator's word that no process of the VM lives on its owner, whose agent has no record of one. Ends nothing, and
   * frees the name.
   */
  readonly alreadyOff?: boolean;
}

export type VmSpec =
  | { readonly kind: 'memory'; readonly memoryBytes: number; readonly dirtyBytesPerSec: number }
  | {
      readonly kind: 'qemu';
      /** QEMU's arguments, `@RUN@` standing for the guest's own folder. */
      readonly args: readonly string[];
      /** Writable disks that every host sees. */
      readonly sharedDisks: readonly string[];
      /** Writable disks whose current images are on the host that defines the VM. */
      readonly localDisks: readonly string[];
      /**
       * The operator's word that the named files are the ones to boot, although the log may know of later writes elsewhere.
       * It counts until the VM runs again, and is not part of the stored definition.
       */
      readonly disksAreCurrent?: boolean | undefined;
    };

export interface VmPlace {
  readonly vm: string;
  readonly host: string;
}

export interface DefinedVm {
  readonly vm: string;
  readonly spec: VmSpec;
  readonly memoryBytes: number;
  /** Null while the VM runs nowhere. */
  readonly owner: string | null;
}

/** How this host makes sure that a dead host is off, before this host restarts a VM of that host. */
export interface Fencing {
  /**
   * A program and its arguments, run without a shell; `@HOST@` stands for the dead host. Exit status 0 must mean that no guest
   * runs there any more. Empty: this host restarts nothing.
   */
  readonly command: readonly string[];
  /** How long the host must have been dead, and the pause after a failed command. */
  readonly afterMs: number;
  /** A command that takes longer is killed, and has failed. */
  readonly timeoutMs: number;
}

/** What starts and failovers need of their host. */
export interface VmPorts {
  /** Why this host could not open `spec`, or null. Starts nothing. */
  readonly check: (vm: string, spec: VmSpec) => DwcpError | null;
  /** Starts the VM's process. The log has registered the VM, and a failure leaves no process behind. */
  readonly open: (vm: string, spec: VmSpec, done: Completion<Guest>) => void;
  /** The highest epoch in this host's records of the VM's images; 0 without any. Throws a coded error if they are unreadable. */
  readonly lastImageEpoch: (vm: string) => number;
  /** Runs the fencing command against `host`. The returned function kills a command that still runs, which then fails. */
  readonly fence: (host: string, done: Completion<void>) => () => void;
}

export const NO_FENCING: Fencing = { command: [], afterMs: 120_000, timeoutMs: 60_000 };
