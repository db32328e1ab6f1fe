/** Compares the definitions of two QEMUs, and reads the names in them. */

import { z } from 'zod';
import type { LiveVmDefinition, MediumDefinition } from '../../ports/vmm/definition.ts';
import { describeImage } from '../../protocols/vmm/disks/image-names.ts';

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
