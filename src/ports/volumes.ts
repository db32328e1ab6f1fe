/** Tells which volume a path leads to. A volume is an image file, a block device or a Ceph image. */
import { z } from 'zod';
import type { Completion } from '../util/errors.ts';
import type { Parsed } from '../util/input/json.ts';
import type { Steps } from '../util/steps.ts';
import type { Clock } from './clock.ts';
import type { FileFingerprint } from './file-content.ts';
import type { LeftoverStore } from './leftovers.ts';

export const VOLUMES_MAX = 512;
/** It must fit into one message between hosts. */
export const PACKED_NVRAM_BYTES_MAX = 600_000;
export const STORAGE_ISSUED_NAMES_MAX = 32;

const text = z.string().max(1024);

/** What other hosts can recognise a volume by. The field names are on the wire and in the log. */
export type VolumeIdentity = Parsed<typeof volumeIdentitySchema>;
export const volumeIdentitySchema = z.object({
  isDevice: z.boolean(),
  /**
   * The names that the storage issued, one for each disk under the device. A part of a disk extends
   * its name, as in `wwid:naa.6001405/part:2048/LVM-Xk3`.
   */
  issued: z.array(text).max(STORAGE_ISSUED_NAMES_MAX),
  /**
   * The inode of the file, or of a loop device's file. A clone of the file system keeps it, so it
   * can only prove that two volumes differ. Null where each host numbers the inodes itself.
   */
  inode: z.object({ number: text, bornNs: text.nullable() }).nullable(),
  /** A random token that was written beside the file, and that no earlier copy can have. */
  probe: text.nullable(),
});

export interface FoundVolume {
  /** Its `probe` is null. */
  readonly identity: VolumeIdentity;
  /** The tokens beside the file. Null if the volume cannot have any, or they are unreadable. */
  readonly probes: readonly string[] | null;
  /** The same for every path to the volume, on this host and for now. */
  readonly localId: string;
  /** What this host's kernel calls a device. It survives a reboot, but a clone may have it too. */
  readonly label: string;
  /** Changes when this host writes to the device, attaches it again or reboots. Absent if unknown. */
  readonly writes?: string | undefined;
}

/** Blocks from all over a volume, read past the page cache. A small volume is read in full. */
export interface VolumeSamples {
  readonly digests: readonly string[];
  /** Stands for the size and all digests. */
  readonly summary: string;
  readonly isBlank: boolean;
  readonly isWhole: boolean;
}

/** Single blocks of a volume, read past the page cache. */
export interface BlockSamples {
  readonly file: string;
  readonly offsets: readonly number[];
  readonly digests: readonly string[];
}

/** `quick` is for a VM's downtime. */
export type SampleDepth = 'quick' | 'thorough';
/** Tokens of one purpose never displace those of the other. */
export type ProbeTokenPurpose = 'log' | 'migration';

/**
 * Each call completes with null where the volume is missing, or this agent cannot do that to it.
 * Storage that fails to read gives an error.
 */
export interface VolumeInspector {
  readonly clock: Clock;
  /** Equal for agents under one kernel and with one set of mounts, as in the demo. */
  readonly machine: string;
  find(file: string, done: Completion<FoundVolume | null>): void;
  /**
   * A cheaper look than `find`, for a regular file. True if the path still leads to `localId`, and
   * the probe, unless it is null, is still valid. False tells nothing.
   */
  isUnchanged?(file: string, knownFile: RememberedFileIdentity, done: Completion<boolean>): void;
  /** Durably adds a new token beside the file. The volume itself is never written. */
  writeProbeToken(file: string, purpose: ProbeTokenPurpose, done: Completion<string | null>): void;
  sample(file: string, depth: SampleDepth, done: Completion<VolumeSamples | null>): void;
  sampleBlocks(
    file: string,
    offsets: readonly number[],
    done: Completion<BlockSamples | null>,
  ): void;
  /**
   * Why another host could open an outdated replica of this file or device, as in "is replicated by
   * drbd0, and its quorum is off". Null if dwcp knows of no such replication.
   */
  findReplicationFlaw?(file: string, done: Completion<string | null>): void;
  /** The files of all domains of this host's libvirt, managed or not. */
  readonly domainFiles?: (done: Completion<readonly DomainFile[]>) => void;
  /** Absent if all hosts have the same files, as in simulations. */
  readonly contents?: FileContents;
  /** Absent in simulations. */
  readonly leftovers?: LeftoverStore;
}

export interface RememberedFileIdentity {
  readonly localId: string;
  readonly probe: string | null;
}

/**
 * The VM writes to a `disk`, its `nvram` and its `tpm`, and only reads the rest. A `medium` is a disc
 * or a read-only disk, and `boot` a kernel or a configuration such as Ignition's.
 */
export type FileRole =
  | 'disk'
  | 'nvram'
  | 'tpm'
  | 'medium'
  | 'backing'
  | 'boot'
  | 'firmware'
  | 'snapshotDisk'
  | 'snapshotMemory';

export interface DomainFile {
  readonly vm: string;
  readonly file: string;
  readonly role: FileRole;
  readonly format: string;
}

/** What the files of a domain contain. */
export interface FileContents {
  /** Those that the image's header names, nearest first. Null if a header cannot be read. */
  backingFilesOf(file: string, done: Completion<readonly string[] | null>): void;
  /** A large file is only sampled. Null if the file cannot be read. */
  fingerprint(file: string, done: Completion<FileFingerprint | null>): void;
  /** Whether this host's file provably has other content. */
  differs(file: string, content: FileFingerprint, done: Completion<boolean>): void;
  /** Compressed. Fails unless the file is the NVRAM of that domain. */
  readNvram(vm: string, file: string, done: Completion<Uint8Array>): void;
}

/** What a destination may ask of the host that its VM comes from. */
export interface SourceFiles {
  /** Compressed. */
  readNvram(file: string, done: Completion<Uint8Array>): void;
}

export type IdentifiedVolume = Parsed<typeof identifiedVolumeSchema>;
export const identifiedVolumeSchema = z.object({
  file: z.string().max(4096),
  identity: volumeIdentitySchema,
});

/** A shared volume of which another host could open an outdated replica. */
export type UnsafeReplica = Parsed<typeof unsafeReplicaSchema>;
export const unsafeReplicaSchema = z.object({ file: z.string().max(4096), flaw: text });

/** A volume of a migrating VM, as its source sees it. */
export type SourceVolume = Parsed<typeof sourceVolumeSchema>;
export const sourceVolumeSchema = identifiedVolumeSchema.extend({
  /** Null unless the destination may need them to judge a target. */
  samples: z.object({ summary: text, isBlank: z.boolean() }).nullable(),
});

/** A volume that holds current data of a VM, which may be stopped. */
export interface UsedVolume {
  readonly vm: string;
  readonly file: string;
  readonly identity: VolumeIdentity | null;
  /** Whether `file` on this host counts as that volume, whatever its identity. */
  readonly isIdentifiedByLocalPath: boolean;
  /** The VM writes to it whenever it runs. Absent for a backing file, and where the log cannot tell. */
  readonly isWritten?: boolean;
}

/** What the destination's log knows when a VM's disks are to be copied there. */
export interface LoggedVolumes {
  /** The ownership epoch under which the VM runs at its source. */
  readonly sourceEpoch: number;
  /** It reads every definition, so call it only for a target or a base that exists. */
  readonly volumesOfOtherVms: () => Steps<readonly UsedVolume[]>;
}
