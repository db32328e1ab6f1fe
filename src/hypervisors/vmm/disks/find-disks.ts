/**
 * Determines which of a VM's disks are copied and which are shared: gathers the input of
 * `selectDisks`, and describes the disks that it selects.
 */

import { resolve } from 'node:path';
import type { MigrationRequestOptions } from '../../../ports/hypervisor.ts';
import type { DriveDefinition, MediumDefinition } from '../../../ports/vmm/definition.ts';
import type { ImageFiles, ImageFingerprints } from '../../../ports/vmm/disk-images.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { parseBlockNodes } from '../../../protocols/vmm/disks/block-nodes.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import {
  filesToFingerprint,
  type Medium,
  selectDisks,
  toCopiedDisk,
} from '../../../protocols/vmm/disks/selection.ts';
import {
  resolveStoredImage,
  type SourcePathResolver,
} from '../../../protocols/vmm/disks/stored-image.ts';
import { call, type Steps } from '../../../util/steps.ts';
import { deviceIdOf } from '../definition.ts';
import { resolveImagePath } from '../inventory.ts';
import { decideOnFiles } from './decide.ts';

export interface SourceDrives {
  readonly process: Pick<QemuProcess, 'execute'>;
  readonly files: ImageFiles;
  readonly drives: readonly DriveDefinition[];
  /** The disk files that the operator declared to be on storage that all hosts share. */
  readonly declaredSharedFiles: ReadonlySet<string>;
  /** The directory against which relative paths resolve. */
  readonly workingDirectory?: string;
  readonly lost?: SourcePathResolver['fdPathByLostFile'];
}

export function* findDisks(
  {
    process,
    files,
    drives,
    declaredSharedFiles,
    workingDirectory = '/',
    lost = new Map(),
  }: SourceDrives,
  options: MigrationRequestOptions,
): Steps<DiskParameters> {
  const nodes = parseBlockNodes(
    yield* call((done) => process.execute('query-named-block-nodes', {}, done)),
  );
  const paths = {
    resolve: (file: string) => resolveImagePath(file, workingDirectory),
    fdPathByLostFile: lost,
  };
  const media = new Map<string, Medium>();
  for (const [name, medium] of mediaByDiskName(drives))
    media.set(name, resolveStoredImage(medium, nodes, paths));
  const source = {
    media,
    nodes,
    declaredSharedFiles: new Set([...declaredSharedFiles].map(filePathOfImageName)),
  };
  const { copied, shared } = yield* decideOnFiles(files, (queries) =>
    selectDisks({ ...source, files: queries }, withAbsoluteDiskPaths(options)),
  );
  const fingerprints = yield* call<ImageFingerprints>((done) =>
    files.sample(copied.flatMap(filesToFingerprint), done),
  );
  return yield* decideOnFiles(files, (queries) => ({
    copied: copied.map((disk) => toCopiedDisk(disk, fingerprints, queries)),
    shared,
  }));
}

function withAbsoluteDiskPaths({
  diskChoices = {},
  ...options
}: MigrationRequestOptions): MigrationRequestOptions {
  const choices = Object.entries(diskChoices).map(([name, choice]) => {
    return [name, choice === 'copy' || choice === 'shared' ? choice : resolve(choice)];
  });
  return { ...options, diskChoices: Object.fromEntries(choices) };
}

/** The media keyed by disk name. Names are sanitised because they become file names. */
function mediaByDiskName(
  drives: readonly DriveDefinition[],
): ReadonlyMap<string, MediumDefinition> {
  const media = new Map<string, MediumDefinition>();
  for (const { name, medium } of drives) {
    if (medium === null) continue;
    // A device without an id is named after its block node.
    const id = deviceIdOf(name).startsWith('/') ? medium.nodeName : deviceIdOf(name);
    let diskName =
      id
        .replace(/[^\w.-]/g, '_')
        .replace(/^[._-]+/, '')
        .slice(0, 48) || 'disk';
    while (media.has(diskName)) diskName += '_';
    media.set(diskName, medium);
  }
  return media;
}
