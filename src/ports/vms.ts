/**
 * Defines, starts and stops VMs by name, anywhere in the cluster. If the cluster uses PBFT, an
 * agent starts and stops VMs on its own host only.
 */

import type { Completion, DwcpError } from '../util/errors.ts';
import type { CallOptions } from '../util/pending-calls.ts';
import type { DomainSpec, LocalLibvirt } from './domains.ts';
import type { FileFingerprint } from './file-content.ts';
import type { Guard } from './guard.ts';
import type { Guest, GuestReference } from './hypervisor.ts';
import type { GuardOptions } from './lease.ts';
import type { ImageRecord } from './vmm/disk-images.ts';
import type { OnProgress } from './vmm/progress.ts';
import type { VolumeInspector } from './volumes.ts';
import type { ProcessInspector } from './writers.ts';

/** VM definitions, from which any host can start a VM by name. It is `node.vms`. */
export interface Vms {
  /**
   * Resolves once the definition is in the replicated log; null removes the definition. A running
   * VM is not affected. Rejects with `ERR_DWCP_USAGE`, `ERR_DWCP_LOCAL_DISK` for an undeclared
   * writable disk, or `ERR_DWCP_NO_QUORUM`, after which the definition may still be committed.
   * `ERR_DWCP_UNSUPPORTED` names hosts that must start first, and `ERR_DWCP_CONSENT` says how
   * many more voters of a `pbft` cluster must submit the same definition.
   */
  define(vm: string, definition: VmSpec | null, options?: DefineOptions): Promise<void>;
  /** The definitions in this host's copy of the log, by name. For libvirt's, see `Domains`. */
  list(options?: ListVmsOptions): Promise<readonly DefinedVm[]>;
  /**
   * Starts `vm` on `host`, by default on the host that placement chooses. Rejects with
   * `ERR_DWCP_GUEST_STATE` if the VM is running, `ERR_DWCP_NOT_OWNER` if an unreachable host owns
   * it, and `ERR_DWCP_PLACEMENT` if the rules exclude every host.
   */
  start(vm: string, options?: StartOptions): Promise<VmPlace>;
  /**
   * Presses the power button of `vm`, wherever the VM runs; `force` ends its process. Resolves once the log has no owner
   * for the VM, and rejects with `ERR_DWCP_TIMEOUT` after 20 s.
   */
  stop(vm: string, options?: StopOptions): Promise<VmPlace>;
  /**
   * Makes `vm` fail over without fencing. In return it is paused whenever its host cannot renew its
   * lease. Resolves once the wish is in the log, where it outlasts new definitions. Rejects with
   * `ERR_DWCP_UNSUPPORTED` and what stands in the way, or with why no other host could start the VM.
   */
  protect(vm: string, options?: GuardOptions): Promise<void>;
  /** Undoes `protect`. */
  unprotect(vm: string, options?: GuardOptions): Promise<void>;
  /** Whether each of these VMs would run again if its host died now, as this host sees it. */
  survival(vms: readonly string[]): readonly VmSurvival[];
}

/** Whether a VM would [fail over](../how-to/failover.md#see-what-would-survive) if its host died now. */
export interface VmSurvival {
  readonly vm: string;
  /** It has a means of failover, and no `risk`. */
  readonly wouldSurvive: boolean;
  /** What would prove that the VM has stopped. Null if nothing would, or if it has no owner. */
  readonly by: 'lease' | 'fencing' | null;
  /** Why the failover would not succeed all the same, such as a lack of free memory, and what to do. */
  readonly risk: string | null;
  /**
   * `noHost`: no other host would admit the VM, or has a place for it beside the other VMs of its host.
   * `quorum`: the other hosts would have none. `stopping`: it was asked to stop, and would stay off.
   */
  readonly riskCause: 'noHost' | 'quorum' | 'stopping' | 'suspended' | null;
  /** The other hosts have not been asked about the VM yet, which normally follows within seconds. */
  readonly isCheckDue: boolean;
  readonly isProtectionWanted: boolean;
  /** Why wanted protection is not in effect, and what to do. Null if only a start is missing. */
  readonly obstacle: string | null;
  /** Only its host's lease is missing, which normally follows within moments. */
  readonly isCoverageDue: boolean;
  /**
   * What backs the lease. `software` is softdog alone, or any watchdog of a host that is itself a
   * VM. It covers no paused host, and is not sure to cover a hung kernel.
   */
  readonly watchdog: 'hardware' | 'software' | 'stand-in' | null;
  /** The time until another host may take the VM over. Null unless its host is silent. */
  readonly countdownMs: number | null;
  /** All that in a few words, for a column of a list. */
  readonly summary: string;
}

/** The options of {@link Vms.define}. */
export interface DefineOptions extends GuardOptions {
  /** Starts the VM again on its host after a reboot or a crash, until the VM is stopped. */
  readonly autostart?: boolean;
}

/** The options of {@link Vms.list}. */
export interface ListVmsOptions extends CallOptions {
  /**
   * Includes every change that any host completed before the call. That needs a quorum; without this
   * option, the answer may lag.
   */
  readonly current?: boolean;
}

/** The options of {@link Vms.start}. */
export interface StartOptions extends GuardOptions {
  readonly host?: string;
  /**
   * Boots the VM even if its TPM state, UEFI variables or saved memory are missing, which otherwise
   * fails with `ERR_DWCP_LOCAL_DISK`. It then gets blank ones.
   */
  readonly stateIsLost?: boolean;
}

/** The options of {@link Vms.stop}. */
export interface StopOptions extends GuardOptions {
  readonly force?: boolean;
  /**
   * Frees the VM's name without killing anything. It is for a VM whose owner has no record of its
   * process; the operator asserts that no such process exists.
   */
  readonly alreadyOff?: boolean;
}

/** How to start a VM: the built-in test VM, or a QEMU. */
export type VmSpec =
  | { readonly kind: 'memory'; readonly memoryBytes: number; readonly dirtyBytesPerSec: number }
  | {
      readonly kind: 'qemu';
      /** QEMU's arguments. `@RUN@` is replaced by the VM's run directory. */
      readonly args: readonly string[];
      /** Writable disks that every host sees. */
      readonly sharedDisks: readonly string[];
      /** Writable disks whose current images are on the host that defines the VM. */
      readonly localDisks: readonly string[];
      /**
       * The operator asserts that the named files are the ones to boot, even if the log records
       * later writes on another host. This applies until the VM runs again, and is not part of the
       * stored definition.
       */
      readonly disksAreCurrent?: boolean | undefined;
      /** Set by dwcp for a start that may give the VM a blank TPM. A definition cannot have it. */
      readonly mayCreateTpm?: true;
    };

/** What the log can hold for a VM. A domain gets there only by adoption. */
export type StoredSpec = VmSpec | DomainSpec;

/** The host on which a VM was started or stopped. */
export interface VmPlace {
  readonly vm: string;
  readonly host: string;
}

/** A VM's definition, with its current owner. */
export interface DefinedVm {
  readonly vm: string;
  readonly spec: VmSpec;
  readonly memoryBytes: number;
  /** The host that owns the VM according to the replicated log. Null while the VM runs nowhere. */
  readonly owner: string | null;
  /** Present if it has no owner: the host where it last ran, or that has its local disks. */
  readonly lastHost?: string;
  /** Present after a restore or a recovery, until an operator confirms the VM. */
  readonly isUnconfirmed?: boolean;
  /** Present if the VM was defined with autostart. */
  readonly autostart?: boolean;
}

/** A defined VM that should run, and does not. */
export interface WaitingVm {
  readonly vm: string;
  /** Why it is off, and what follows. */
  readonly waitsFor: string;
}

/** How this host makes sure that a dead host is off, before this host restarts a VM of that host. */
export interface Fencing {
  /**
   * A program and its arguments, run without a shell; `@HOST@` is replaced by the dead host's name.
   * Exit status 0 must mean that no VM runs there any more. With neither this nor `hosts`, this
   * host performs no failover.
   */
  readonly command: readonly string[];
  /**
   * How long a host must have been dead before it is fenced, and the delay before a failed command
   * is retried.
   */
  readonly afterMs: number;
  /**
   * The time limit for the fencing command. After it the command is killed and counts as failed.
   */
  readonly timeoutMs: number;
  /**
   * How long fencing waits for a host that has announced a shutdown or reboot, counted from its
   * last announcement. Default: ten minutes.
   */
  readonly shutdownMs?: number;
  /** The fence agent of each host, by name. `command` serves the hosts that are not listed. */
  readonly hosts?: Readonly<Record<string, FenceDevice>>;
  /**
   * Each fence agent is tested with `action=status` when its host comes up, and then this often.
   * Default: an hour; with 0, only a failing or distrusted one is tested again.
   */
  readonly monitorMs?: number;
}

/**
 * A standard fence agent, such as `fence_ipmilan`. Every other key is one of its options, which it
 * gets on standard input.
 */
export interface FenceDevice {
  readonly agent: string;
  readonly [option: string]: string | number | boolean;
}

export type PowerState = 'on' | 'off';

/** A backing file of a defined VM, as it was on the host that defined the VM. */
export interface BackingFileFingerprint {
  readonly file: string;
  readonly content: FileFingerprint;
}

/** The host services that starting a VM and failover need. */
export interface VmHostServices {
  /** Differs after each boot of this host. Without it, no VM is restarted. */
  readonly bootId?: string | undefined;
  /** Without it, no lease covers this host's VMs. */
  readonly guard?: Guard;
  /** Absent if a path always means the same volume. */
  readonly volumes?: VolumeInspector;
  /** Absent if VMs have no disks. */
  readonly processes?: ProcessInspector;
  /** Absent if this host can never have libvirt. */
  readonly domains?: LocalLibvirt | undefined;
  /** Returns why this host could not start the VM, or null if it could. Starts nothing. */
  readonly check: (vm: string, spec: VmSpec) => DwcpError | null;
  /** Fails with `ERR_DWCP_NOT_MOUNTED` if the VM's files need a mount that is not up. */
  readonly checkMounts?: (
    vm: string,
    spec: StoredSpec,
    templates: readonly BackingFileFingerprint[],
    done: Completion<void>,
  ) => void;
  /** Fails if the VM would get no TPM, or a blank or outdated one. Absent if VMs have none. */
  readonly checkTpm?: (vm: string, spec: StoredSpec, done: Completion<void>) => void;
  /** Names an overlay of `disk`, near the `declared` disks or in an image directory, that has newer writes. Absent if VMs get no snapshots. */
  readonly findNewerOverlay?: (
    disk: string,
    declared: readonly string[],
    done: Completion<string | null>,
  ) => void;
  /** Those of a domain's NVRAM files and TPM states that are not there. Absent if VMs have none. */
  readonly findMissingState?: (
    paths: readonly string[],
    done: Completion<readonly string[]>,
  ) => void;
  /** Fails if this host lacks a file, a network, the user or the CPU of the VM. Starts nothing. */
  readonly checkHostNeeds?: (
    vm: string,
    spec: VmSpec,
    templates: readonly BackingFileFingerprint[],
    done: Completion<void>,
  ) => void;
  /**
   * Starts the VM's process, after the VM was registered in the log. A failure leaves no process
   * behind. Fails if one of the `templates` has other content here.
   */
  readonly open: (
    vm: string,
    spec: VmSpec,
    done: Completion<Guest>,
    templates?: readonly BackingFileFingerprint[],
    onProgress?: OnProgress,
  ) => void;
  /** False only if the process is known to have exited. Absent if that is never known. */
  readonly isProcessAlive?:
    | ((process: Pick<GuestReference, 'pid' | 'startTicks'>) => boolean)
    | undefined;
  /** Says which storage of a VM's process hangs, or null. Absent if VMs have no files. */
  readonly findHungStorage?: (pid: number, done: Completion<string | null>) => void;
  /** Reports the progress of a process that is being killed, until the returned function is called. */
  readonly watchExitProgress?: (pid: number, onProgress: OnProgress) => () => void;
  /** Absent if all hosts have the same backing files. */
  readonly fingerprintBackingFiles?: (
    spec: VmSpec,
    done: Completion<readonly BackingFileFingerprint[]>,
  ) => void;
  /**
   * The highest ownership epoch in this host's records of the VM's disk images, or 0 without any.
   * Throws a `DwcpError` if the records are unreadable.
   */
  readonly lastImageEpoch: (vm: string) => number;
  /** Those records. Throws if one is unreadable. Absent if VMs have no disks. */
  readonly imageRecordsOf?: (vm: string) => readonly ImageRecord[];
  /** Durably removes one of them, and leaves its image alone. Throws if that fails. */
  readonly forgetImageRecord?: (record: ImageRecord) => void;
  /** Runs the fencing command against `host`. The returned function kills a command that still runs, which then fails. */
  readonly fence: (host: string, done: Completion<void>) => () => void;
  /**
   * Like `fence`, but only asks the fence agent of `host` for the power state. Fails with
   * `ERR_DWCP_UNSUPPORTED` if that agent can never be used.
   */
  readonly checkFenceDevice?: (host: string, done: Completion<PowerState>) => () => void;
}

export const NO_FENCING: Required<Fencing> = {
  command: [],
  afterMs: 120_000,
  timeoutMs: 60_000,
  shutdownMs: 600_000,
  hosts: {},
  monitorMs: 3_600_000,
};
