/** The disk options of `dwcp migrate`, and the output line for each copied disk. */
import { type Command, Option } from 'commander';
import type { MovedDisk } from '../api.ts';
import {
  DISK_POLICIES,
  type DiskCopyOptions,
  type DiskPolicy,
} from '../ports/guest-description.ts';
import { DwcpError } from '../util/errors.ts';
import { isDiskChoice } from '../util/input/name.ts';
import { formatBytes } from '../util/units.ts';

export interface DiskOptions {
  readonly disks: DiskPolicy;
  readonly disk?: readonly string[];
  readonly overwrite?: boolean;
}

export function diskPolicyOption(): Option {
  const helpText =
    'for writable disks not declared shared: copy copies all; auto copies, and shared refuses, those not proven shared';
  return new Option('--disks <policy>', helpText).choices([...DISK_POLICIES]).default('shared');
}

export function addDiskOptions(command: Command): void {
  const choice = 'for one disk: copy, shared, or its path at the destination; may be repeated';
  command
    .addOption(diskPolicyOption())
    .option('--disk <name=choice>', choice, (arg, before: string[] = []) => [...before, arg])
    .option('--overwrite', 'allow overwriting the destination paths given with --disk');
}

export function parseDiskCopyOptions({
  disks,
  disk = [],
  overwrite = false,
}: DiskOptions): DiskCopyOptions {
  const choices = new Map<string, string>();
  for (const arg of disk) {
    const [, name = '', choice = ''] = /^([^=]+)=(.*)$/s.exec(arg) ?? [];
    if (!isDiskChoice(choice)) throw diskUsageError(`--disk cannot be "${arg}"`);
    if (choices.has(name)) throw diskUsageError(`--disk names "${name}" twice`);
    choices.set(name, choice);
  }
  if (overwrite && ![...choices.values()].some((choice) => choice.startsWith('/'))) {
    throw diskUsageError('--overwrite needs a destination path given with --disk');
  }
  return { disks, diskChoices: Object.fromEntries(choices), overwriteDisks: overwrite };
}

export function describeDisk({ name, usedBytes, file, wireBytes, verified }: MovedDisk): string {
  const compared = verified ? 'every block is equal' : 'NOT EQUAL';
  const sizes = `${formatBytes(usedBytes)} used, ${formatBytes(wireBytes)} on the wire`;
  return `disk ${name} -> ${file}: ${sizes}, ${verified === null ? 'not compared' : compared}`;
}

function diskUsageError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: 'Use --disk vda=copy, --disk vda=shared or --disk vda=/full/path, once per disk.',
  });
}
