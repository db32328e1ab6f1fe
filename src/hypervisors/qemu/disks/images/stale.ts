/** An image that a VM left behind, or that never came whole, lacks writes: no VM is started or adopted with it. */
import { resolve } from 'node:path';
import { refuseStale } from '../../../../protocols/qemu/disks/records.ts';
import { filesOpenIn } from '../../../image-files.ts';
import { readCommandLine } from '../../command-line.ts';
import { nodeSettings } from '../../launch/block-nodes.ts';
import { driveSettings } from '../../launch/drive-names.ts';
import { ImageRecords } from './records.ts';

/** The check runs before QEMU starts, so that a stale image is never modified. */
export function refuseStaleArguments(dataDir: string, args: readonly string[]): void {
  const texts = readCommandLine(args).flatMap((option) => {
    return (nodeSettings(option) ?? driveSettings(option))?.texts() ?? [];
  });
  refuseStale(
    new ImageRecords(dataDir),
    texts.map((text) => resolve(text)),
  );
}

/** A running QEMU also shows the files that no argument names, such as backing files. */
export function refuseStaleProcess(dataDir: string, pid: number): void {
  refuseStale(new ImageRecords(dataDir), filesOpenIn(pid) ?? []);
}

/** The targets of a destination QEMU's own migration are `arriving`, so only an image that a VM left is refused. */
export function refuseStaleDestination(dataDir: string, pid: number): void {
  refuseStale(new ImageRecords(dataDir), filesOpenIn(pid) ?? [], ['left']);
}
