/** What a host provides for the disks of libvirt's domains. */

import type { Completion } from '../../util/errors.ts';
import type { GuestDescription } from '../hypervisor.ts';
import type { DiskHost, ProcessDisks } from '../vmm/disk-host.ts';
import type { TargetImage } from '../vmm/disk-images.ts';
import type { DiskParameters } from '../vmm/disk-parameters.ts';
import type { LaunchFiles, NamedFile } from '../vmm/launch-data.ts';
import type { DiskSpace } from '../warnings.ts';
import type { DomainLaunch, StateVersion } from './launch-data.ts';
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

/** The UEFI variables and the TPM of a domain that migrates while it runs. */
export interface FirmwareStateHost {
  /** Null if the path has no state that the agent can read. */
  versionOf(path: string, done: Completion<StateVersion | null>): void;
  /** Fails if the domain's state would replace another VM's file. */
  admit(
    domain: XmlElement,
    description: GuestDescription<DomainLaunch>,
    done: Completion<void>,
  ): void;
  /** Durably puts the source's UEFI variables in place. Call it after `admit`. */
  receiveNvram(
    domain: XmlElement,
    description: GuestDescription<DomainLaunch>,
    done: Completion<void>,
  ): void;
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
      /** The files that only the stored definition reads. */
      readonly unopened: readonly Pick<NamedFile, 'file' | 'use' | 'user'>[];
    },
    done: Completion<LaunchFiles>,
  ): void;
  /** Fails if a file differs on this host. Completes with the description to use. */
  compare(description: GuestDescription, done: Completion<GuestDescription>): void;
}
