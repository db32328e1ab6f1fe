/**
 * Refuses to start or adopt a VM with a stale image. An image that a VM migrated away from, or that
 * arrived only partly, lacks writes.
 */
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

/**
 * Checks a destination QEMU. Its own migration's targets are in state `arriving`, so only images
 * that a VM has left are refused.
 */
export function refuseStaleDestination(dataDir: string, pid: number): void {
  refuseStale(new ImageRecords(dataDir), filesOpenIn(pid) ?? [], ['left']);
}
