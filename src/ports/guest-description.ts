/** What a migration's source tells its destination about a VM, and the options that shape it. */

import type { MigratedKind } from './guest-kinds.ts';
import type { Launch } from './vmm/launch-data.ts';
import type { LoggedVolumes, SourceFiles } from './volumes.ts';

/** `L` is the launch data of the VM's kind. Launch data that enters a host is parsed by its kind. */
export interface GuestDescription<L extends Launch = Launch> {
  readonly kind: MigratedKind;
  readonly name: string;
  readonly memoryBytes: number;
  readonly pageBytes: number;
  /**
   * Properties that the preflight check requires to be equal on both hosts. A mismatch is reported
   * by its key.
   */
  readonly machine: Readonly<Record<string, string>>;
  /** The data from which the destination builds the empty incoming VM. */
  readonly launch: L;
  /** The disks that are copied with the VM. Absent means none. */
  readonly disks?: readonly DiskDescription[];
  /** Added by the destination itself. */
  readonly logged?: LoggedVolumes | undefined;
  /** Added by the destination itself. */
  readonly source?: SourceFiles | undefined;
}

/** A disk that a migration copies. */
export interface DiskDescription {
  /** The name that operators use, unique within the VM. */
  readonly name: string;
  readonly format: string;
  /** The virtual size, which the guest sees. */
  readonly sizeBytes: number;
  /** The space that the image takes at the source. */
  readonly usedBytes: number;
}

export const DISK_POLICIES = ['auto', 'shared', 'copy'] as const;
/** See {@link DiskCopyOptions.disks}. */
export type DiskPolicy = (typeof DISK_POLICIES)[number];

/** Which disks a migration copies, and where to. */
export interface DiskCopyOptions {
  /**
   * The policy for disks not declared shared. `copy` copies them. `auto` copies those that the destination
   * does not provably share. `shared` refuses a VM that writes to such a disk. The default is `shared`, and
   * `auto` for a stopped VM.
   */
  readonly disks?: DiskPolicy;
  /** Overrides of `disks`, keyed by disk name: `copy`, `shared`, or an absolute target path at the destination. */
  readonly diskChoices?: Readonly<Record<string, string>>;
  /** Allows overwriting the files and devices that `diskChoices` names, unless they may be a VM's disk. Default false. */
  readonly overwriteDisks?: boolean;
}

/** The migration options that decide which disks are copied and which data path is used. */
export interface MigrationRequestOptions extends DiskCopyOptions {
  /** The images that nobody declared shared, but that the destination provably sees. */
  readonly provenShared?: readonly string[];
  /** A shared disk, beside which a domain's local UEFI variables are to arrive. */
  readonly nvramNeighbor?: string | undefined;
  readonly mayPostcopy?: boolean;
  /** The migration is to be held, so a VM that cannot take the direct path is refused. */
  readonly hold?: boolean;
  readonly sharedRam?: boolean;
  /**
   * Evaluates the feature flag `direct-memory`, which allows dwcp to copy the VM's shared RAM
   * itself. Called only when nothing else rules that out.
   */
  readonly mayGoDirect?: () => boolean;
}

/** What a VM requires of a host. Used to choose the hosts that it may migrate to. */
export interface GuestNeeds {
  /** The CPU features that the VM uses. Null while unknown. */
  readonly cpu: CpuNeeds | null;
  /** The hypervisor's message about why it cannot migrate the VM at all. Null when it can. */
  readonly blocker: string | null;
}

export interface CpuNeeds {
  /**
   * The key of the host's feature list to compare with: `kvm` or `tcg`, plus ` host` for `-cpu
   * host`.
   */
  readonly kind: string;
  readonly features: readonly string[];
}
