/** Everything that the source of a plain QEMU tells its destination about the VM. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { definitionSchema } from '../vmm/definition.ts';
import { launchSchema, namedFilesSchema } from '../vmm/launch-data.ts';
import { settingsSchema } from '../vmm/process.ts';
import { guestCpuSchema } from './cpu.ts';
import { confinementSchema, monitorsSchema, permissionsSchema } from './process-setup.ts';
import { attachmentSchema } from './taps.ts';
import { tpmParametersSchema } from './tpm.ts';

export const ARGUMENTS_MAX = 512;
export const ARGUMENT_BYTES_MAX = 4096;
const TAPS_MAX = 256;
const RUN_TIME_SETTINGS_MAX = 4096;

const argumentSchema = z
  .string()
  .max(ARGUMENT_BYTES_MAX)
  .regex(/^[^\0]*$/);

export type SourceSettings = QemuLaunch['runTime'];
const runTimeSettingSchema = z.object({
  name: z.string(),
  value: z.unknown(),
  isVital: z.boolean().optional(),
});

/** The dirty bitmaps of one block node. */
export type CarriedBitmaps = Parsed<typeof carriedBitmapsSchema>;
const carriedBitmapsSchema = z.object({
  /** The node's name at the source. */
  node: z.string(),
  /** The name of its drive or node at the destination. */
  alias: z.string(),
  names: z.array(z.string()),
  /** Their size together. */
  bits: z.number(),
});

/** A part has no default if its absence would skip a check. */
export type QemuLaunch = Parsed<typeof qemuLaunchSchema>;
export const qemuLaunchSchema = launchSchema.extend({
  args: z.array(argumentSchema).max(ARGUMENTS_MAX),
  /** The data path that the source offers. */
  memory: z.enum(['direct', 'stream']),
  /** The directory against which relative paths resolve. */
  folder: z.string(),
  sharedDisks: z.array(z.string()),
  namedFiles: namedFilesSchema,
  monitors: monitorsSchema,
  confinement: confinementSchema,
  pidFile: z.string().nullish(),
  permissions: permissionsSchema,
  attachments: z.array(attachmentSchema).max(TAPS_MAX),
  vm: definitionSchema,
  /** The CPU that the guest sees on the source. Null for a guest that is not x86. */
  cpu: guestCpuSchema.nullable(),
  /** The size in bytes of each of QEMU's RAM blocks, by name. */
  ramBlocks: z.record(z.string(), z.number()),
  tpm: tpmParametersSchema.nullable(),
  /** The source QEMU's own migration settings, which the destination restores afterwards. */
  settings: settingsSchema,
  /** What a monitor has set, and QEMU's migration does not carry. */
  runTime: z.array(runTimeSettingSchema).max(RUN_TIME_SETTINGS_MAX),
  bitmaps: z.array(carriedBitmapsSchema).default([]),
  /** For the source itself: the values, by name, that no monitor may change during the migration. */
  watched: z.record(z.string(), z.unknown()).optional(),
});

/** What a running QEMU shows. The driver adds the data path and QEMU's original settings. */
export type InspectedLaunch = Omit<QemuLaunch, 'memory' | 'settings'>;
