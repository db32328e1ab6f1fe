/** A host's access to the shared RAM of its domains, for the direct path. */
import type { Completion } from '../../util/errors.ts';
import type { PageOperations } from '../memory-process.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../vmm/carrier.ts';
import type { QemuProcess } from '../vmm/process.ts';
import type { DestinationRam, TrackedRam } from '../vmm/ram.ts';

export interface SharedRam {
  /** Names the RAM's files and their sizes. Hosts copy RAM directly only if their layouts are equal. */
  readonly layout: string;
  readonly sizeBytes: number;
}

/** Carries the device state of a QEMU that leaves its shared RAM out of its stream. */
export interface DeviceStateCarrier extends MigrationStreamCarrier {
  /** Lets the device state go, which is held back from `onPaused` on. */
  release(): void;
}

export interface DomainRam {
  readonly host: PageOperations;
  /** Null if the QEMU has no shared RAM, or is gone. Asks neither QEMU nor libvirt. */
  find(pid: number): SharedRam | null;
  /** Says why the RAM that `find` found cannot be copied directly. Null if it can. */
  findDirectPathObstacle(
    process: Pick<QemuProcess, 'reference' | 'execute'>,
    done: Completion<string | null>,
  ): void;
  /** Maps a source's RAM, and starts to track QEMU's writes to it. Throws when it cannot. */
  trackWrites(pid: number): Omit<TrackedRam, 'checkSharedRamExcluded'>;
  /** See `VmmGuest.lastScanMs`. */
  lastScanMs?(pid: number): number;
  /** Maps a destination's RAM. Throws when it cannot. */
  map(pid: number): DestinationRam;
  /**
   * `onPaused` is called once QEMU has paused the VM and drained its disks. Throws if the link is
   * closed.
   */
  openDeviceStateCarrier(options: CarrierOptions, onPaused: () => void): DeviceStateCarrier;
  /** Whether KSM has merged pages of this QEMU. */
  hasKsmMergedPages(pid: number): boolean;
  /** Keeps other processes of QEMU's user from opening its RAM files. Throws when it cannot. */
  restrictRamFiles(pid: number): void;
  offer(): DestinationRamOffer;
}

/** What a host can give to an arriving domain. */
export interface DestinationRamOffer {
  /** The setting `libvirt.sharedRam`. Null if it is not set. */
  readonly sharedRamSetting: boolean | null;
  /** The kernel gives private RAM transparent huge pages. */
  readonly hasTransparentHugePages: boolean;
  readonly directUnderKvm: boolean;
  /** The host can track a QEMU's writes, as the source of a direct migration must. */
  readonly canTrackWrites: boolean;
  /** The memory to which no running VM is entitled. */
  readonly freeMemoryBytes: number;
  readonly directory: RamBackingDirectory;
}

/** Where libvirt creates RAM files. */
export interface RamBackingDirectory {
  readonly path: string;
  /** The space that no domain has claimed. Null unless the directory is on a tmpfs. */
  readonly freeBytes: number | null;
}
