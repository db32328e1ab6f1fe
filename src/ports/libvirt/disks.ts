/** What a host provides for the disks of libvirt's domains. */

import type { Completion } from '../../util/errors.ts';
import type { GuestDescription } from '../hypervisor.ts';
import type { DiskHost, ProcessDisks } from '../vmm/disk-host.ts';
import type { TargetImage } from '../vmm/disk-images.ts';
import type { DiskParameters } from '../vmm/disk-parameters.ts';
import type { LaunchFiles } from '../vmm/launch-data.ts';
import type { DiskSpace } from '../warnings.ts';
import type { XmlElement } from './xml.ts';

export interface DomainDiskHost extends DiskHost {
  /** The targets of all migrations that are writing disks on this host. */
  readonly reserved: Set<TargetImage>;
  disksOf(pid: number): ProcessDisks;
  /** Absent if all hosts have the same files, and none is ever replaced. */
  readonly contents?: ReadOnlyFileComparer;
  /** A dry run of receiving the disks. Absent in simulations. */
  checkTargetImages?(description: GuestDescription, done: Completion<DiskSpace | null>): void;
}

/** Compares the files that a VM only reads: backing files, discs and kernels. */
export interface ReadOnlyFileComparer {
  /** Hashes in the background, so that a later `describe` need not wait for that. */
  prefetchBootFileHashes(pid: number): void;
  /**
   * `blocks` is QEMU's answer to `query-block`.
   * Fails if the name of an image no longer leads to the file that QEMU has open.
   */
  describe(
    source: {
      readonly domain: XmlElement;
      readonly pid: number;
      readonly blocks: unknown;
      readonly parameters: DiskParameters;
      readonly declared: readonly string[];
    },
    done: Completion<LaunchFiles>,
  ): void;
  /** Fails if a file differs on this host. Completes with the description to use. */
  compare(description: GuestDescription, done: Completion<GuestDescription>): void;
}
