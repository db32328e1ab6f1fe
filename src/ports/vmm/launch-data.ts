/**
 * The part of a VM's launch data that means the same for every driver. Plain QEMU and libvirt extend
 * it, and the test guest sends no more. A key that only a later release knows is dropped.
 */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { fileFingerprintSchema } from '../file-content.ts';
import { identifiedVolumeSchema, sourceVolumeSchema, VOLUMES_MAX } from '../volumes.ts';
import { absolutePathSchema, diskParametersSchema } from './disk-parameters.ts';

const NAMED_FILES_MAX = 256;

/** A file that the destination opens under the same name, and that the VM only reads. */
export type NamedFile = Parsed<typeof namedFileSchema>;
const namedFileSchema = z.object({
  file: absolutePathSchema,
  /**
   * What a difference means. `firmware` migrates in the VM's memory, so it is only worth a warning.
   * `copied` belongs to a read-only medium, which is then copied. The others are refusals.
   */
  use: z.enum(['backing', 'medium', 'boot', 'firmware', 'copied']),
  /** The disk's name, or the QEMU option that names the file. */
  user: z.string().max(256),
  content: fileFingerprintSchema,
  /** The operator says that all hosts share the file, so equal samples are enough. */
  isDeclared: z.boolean(),
  /** Where the source can still read a file that was removed or replaced under QEMU. */
  openAs: absolutePathSchema.nullable(),
});
export const namedFilesSchema = z.array(namedFileSchema).max(NAMED_FILES_MAX);

export type Launch = Parsed<typeof launchSchema>;
export const launchSchema = z.object({
  disks: diskParametersSchema.default({ copied: [], shared: [] }),
  hasWritableDisks: z.boolean().default(false),
  namedFiles: namedFilesSchema.default([]),
  /** The files that were removed or replaced under QEMU. */
  lostFiles: z.array(z.string()).default([]),
  /** Empty if no disk is copied. A disk that is not listed may overwrite nothing. */
  sourceVolumes: z.array(sourceVolumeSchema).max(VOLUMES_MAX).default([]),
  /** For the source itself: the shared volumes whose last writes it compares at the switchover. */
  provenVolumes: z.array(identifiedVolumeSchema).default([]),
  /** The same, for volumes that are not yet proven to be shared. */
  unprovenVolumes: z.array(identifiedVolumeSchema).default([]),
  /** The names of QEMU's RAM blocks, in the order in which both hosts number their pages. */
  memoryBlocks: z.array(z.string()).catch([]),
  /** For the source itself: what it tells the operator. */
  warnings: z.array(z.string()).default([]),
});

export type LaunchFiles = Pick<Launch, 'namedFiles' | 'lostFiles'>;

export const EMPTY_LAUNCH: Launch = launchSchema.parse({}, { jitless: true });
