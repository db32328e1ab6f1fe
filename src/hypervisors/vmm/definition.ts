/**
 * A VM's current configuration, as QEMU reports it. The command line is not enough: disks are plugged, discs ejected
 * and snapshots taken at run time. The destination QEMU is built from this definition and then checked against it.
 */

import { z } from 'zod';
import { describeImage } from '../../protocols/vmm/disks/image-names.ts';
import type { Parsed } from '../../util/input/json.ts';
import { PARSE_OPTIONS } from '../../util/input/validate.ts';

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

/** The first difference between the source's VM and the destination's, as a phrase for an error. Null when equal. */
export function differenceBetween(
  expected: LiveVmDefinition,
  actual: LiveVmDefinition,
): string | null {
  const [sourceFacts, localFacts] = [comparableFactsOf(expected), comparableFactsOf(actual)];
  for (const [name, value] of sourceFacts) {
    const localValue = localFacts.get(name);
    if (localValue === undefined) return `${name} (${value}) is missing at the destination`;
    if (localValue !== value)
      return `${name} is ${value} at the source and ${localValue} at the destination`;
  }
  for (const [name, value] of localFacts) {
    if (!sourceFacts.has(name))
      return `${name} (${value}) exists at the destination but not at the source`;
  }
  return null;
}

/**
 * Flattens a VM's definition into named values for comparison. The names appear in error messages,
 * so they use the operator's terms.
 */
function comparableFactsOf(vm: LiveVmDefinition): ReadonlyMap<string, string> {
  return new Map([
    ['the machine type', vm.machine],
    ['the CPU model', vm.cpuModel],
    ['the number of CPUs', String(vm.cpuCount)],
    ['the memory', `${vm.memoryBytes} bytes`],
    ...vm.devices.map(({ path, type }) => [`device ${deviceIdOf(path)}`, type] as const),
    // Unattached drives are ignored, because QEMU's default drives vary by version.
    ...vm.drives
      .filter(({ device }) => device !== null)
      .map(({ name, medium }) => [`drive ${deviceIdOf(name)}`, describeMedium(medium)] as const),
  ]);
}

function describeMedium(medium: MediumDefinition | null): string {
  if (medium === null) return 'empty';
  const { file, format, isReadOnly, sizeBytes, backingFiles } = medium;
  const access = isReadOnly ? 'read-only' : 'writable';
  const chain = [file, ...backingFiles].map(describeImage).join(' over ');
  return `${chain}, ${format}, ${sizeBytes} bytes, ${access}`;
}

/** The device id in a path: `disk1` for `/machine/peripheral/disk1/virtio-backend`. Other paths stay unchanged. */
export function deviceIdOf(path: string): string {
  return /^\/machine\/peripheral\/([^/]+)/.exec(path)?.[1] ?? path;
}

/** Validates a definition from a peer. Null when the value is malformed. */
export function asDefinition(value: unknown): LiveVmDefinition | null {
  const checked = definitionSchema.safeParse(value, PARSE_OPTIONS);
  return checked.success ? checked.data : null;
}

const sizeLimitedRawNodeSchema = z.strictObject({
  driver: z.literal('raw'),
  size: z.union([z.string(), z.number()]),
  file: z.strictObject({ driver: z.literal('host_device'), filename: z.string() }),
});

/**
 * Recovers a block device's path from the `json:{...}` file name that QEMU reports when the drive
 * has a `size=` limit. Any other name is returned unchanged.
 */
export function unwrapSizeLimitedPath(name: string): string {
  if (!name.startsWith('json:')) return name;
  try {
    return sizeLimitedRawNodeSchema.parse(JSON.parse(name.slice('json:'.length))).file.filename;
  } catch {
    return name;
  }
}
