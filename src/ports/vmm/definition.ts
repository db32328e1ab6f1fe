/**
 * A VM's current configuration, as QEMU reports it. The command line is not enough: disks are plugged, discs ejected
 * and snapshots taken at run time. The destination QEMU is built from this definition and then checked against it.
 */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';

const deviceSchema = z.object({
  /** The path in QEMU's object tree. The last segment is the device's id, if the device has an id. */
  path: z.string(),
  type: z.string(),
});

const mediumSchema = z.object({
  /** An absolute path, or an address such as `nbd://...` or `json:{...}`. */
  file: z.string(),
  format: z.string(),
  isReadOnly: z.boolean(),
  /** The virtual size, which the guest sees. */
  sizeBytes: z.number(),
  /** The backing chain, nearest first. */
  backingFiles: z.array(z.string()),
  /** The name of the top block node. Names that QEMU generates begin with `#`. */
  nodeName: z.string(),
  /** I/O bypasses the host's page cache (`cache.direct`). */
  isDirect: z.boolean(),
});

const driveSchema = z.object({
  /** QEMU's name for the drive or, if it has none, the path of the device that uses it. */
  name: z.string(),
  /** The path of the device that uses the drive. Null for an unattached drive. */
  device: z.string().nullable(),
  isRemovable: z.boolean(),
  /** Null when nothing is inserted. */
  medium: mediumSchema.nullable(),
});

export const definitionSchema = z.object({
  /** The machine type by its versioned name, such as `pc-q35-10.0`. */
  machine: z.string(),
  cpuModel: z.string(),
  cpuCount: z.number(),
  /** Base memory, excluding memory modules. */
  memoryBytes: z.number(),
  devices: z.array(deviceSchema),
  drives: z.array(driveSchema),
});

export type LiveVmDefinition = Parsed<typeof definitionSchema>;

export type DeviceDefinition = Parsed<typeof deviceSchema>;

export type DriveDefinition = Parsed<typeof driveSchema>;

export type MediumDefinition = Parsed<typeof mediumSchema>;
