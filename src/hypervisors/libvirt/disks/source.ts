/**
 * The disks of a domain that runs on this host. They are copied as those of any QEMU, by commands that
 * libvirt passes through. libvirt itself takes them for shared.
 */
import type { Clock } from '../../../ports/clock.ts';
import type {
  DiskCopyOptions,
  GuestDescription,
  OutgoingMigration,
  OutgoingOptions,
} from '../../../ports/hypervisor.ts';
import type { DomainDiskHost } from '../../../ports/libvirt/disks.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import {
  EMPTY_LAUNCH,
  type Launch,
  type LaunchFiles,
  type NamedFile,
} from '../../../ports/vmm/launch-data.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import {
  checkNoCheckpointLost,
  refuseLeftBehind,
} from '../../../protocols/libvirt/disks/checks.ts';
import {
  cephNameOf,
  type DomainDisk,
  disksOf,
} from '../../../protocols/libvirt/disks/domain-disks.ts';
import { unknownOverlayError } from '../../../protocols/libvirt/disks/unknown-overlays.ts';
import {
  diskFilesOf,
  filesOfDomain,
  type InventoryFile,
  isDiskImage,
  isPackaged,
} from '../../../protocols/libvirt/files.ts';
import { parseBlockNodes } from '../../../protocols/vmm/disks/block-nodes.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, type Steps } from '../../../util/steps.ts';
import { findDisks } from '../../vmm/disks/find-disks.ts';
import { GuestDisks } from '../../vmm/disks/guest-disks.ts';
import { parseDrives } from '../../vmm/inventory.ts';
import { qmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import { withDiskReactivation } from './reactivation.ts';

export interface DomainDisksDependencies {
  readonly host: DomainDiskHost;
  readonly clock: Clock;
  readonly monitor: Pick<QemuProcess, 'execute'>;
  readonly pid: number;
  readonly description: GuestDescription;
}

export class DomainDisks extends GuestDisks {
  readonly #dependencies: DomainDisksDependencies;

  constructor(dependencies: DomainDisksDependencies) {
    const { host, monitor, pid } = dependencies;
    super({
      ...dependencies,
      process: null,
      host: withDiskReactivation(host, monitor),
      processDisks: host.disksOf(pid),
    });
    this.#dependencies = dependencies;
  }

  /**
   * Chooses the disks to copy, and returns launch data that describes only them. Throws if a
   * disk cannot migrate. `sharedPaths` are the files and directories that the operator declared shared.
   */
  *describe(
    domain: XmlElement,
    sharedPaths: readonly string[],
    givenOptions: DiskCopyOptions,
    unopenedFiles: readonly InventoryFile[],
  ): Steps<Launch> {
    const { host, monitor, pid } = this.#dependencies;
    const disks = disksOf(domain);
    const options = withoutChoicesFor(unopenedFiles, disks, givenOptions);
    const unopened = unopenedFiles.flatMap(toNamedFile);
    const hasPerDiskChoices = Object.keys(options.diskChoices ?? {}).length > 0;
    if (disks.length + unopened.length === 0 && !hasPerDiskChoices) return EMPTY_LAUNCH;
    const declared = declaredSharedFiles(domain, sharedPaths);
    const { requireImagesAnswer } = host.disksOf(pid);
    if (requireImagesAnswer) yield* call(requireImagesAnswer);
    const nodes = yield* qmpSequenceSteps(monitor, runCommand('query-named-block-nodes'));
    const blocks = yield* qmpSequenceSteps(monitor, runCommand('query-block'));
    const overlayError = unknownOverlayError(disks, nodes, blocks);
    if (overlayError !== null) throw overlayError;
    const source = { process: monitor, files: host.files, declaredSharedFiles: new Set(declared) };
    // A package's disc is only compared, unless the operator says otherwise.
    const mayTravel = ({ name, file, isReadOnly }: DomainDisk): boolean =>
      !isReadOnly || !isPackaged(file ?? '') || Object.hasOwn(options.diskChoices ?? {}, name);
    const found = yield* findDisks(
      { ...source, drives: drivesWithLibvirtNames(blocks, disks.filter(mayTravel)) },
      options,
    );
    const diskParameters = alignDiskFilesWithXml(found, domain, declared);
    refuseLeftBehind(domain, diskParameters);
    if (diskParameters.copied.length > 0)
      checkNoCheckpointLost(diskParameters, parseBlockNodes(nodes));
    const { contents } = host;
    const files =
      contents &&
      (yield* call<LaunchFiles>((done) =>
        contents.describe(
          { domain, pid, blocks, parameters: diskParameters, declared, unopened },
          done,
        ),
      ));
    return { ...EMPTY_LAUNCH, ...files, disks: diskParameters };
  }

  override openOutgoing(
    options: OutgoingOptions,
    openMemory: (done: Completion<OutgoingMigration>) => void,
    done: Completion<OutgoingMigration>,
  ): void {
    if ((options.disks ?? []).length === 0) openMemory(done);
    else super.openOutgoing(options, openMemory, done);
  }
}

/** The writable images of a running domain, for the log's history of them. */
export function writableImagesOf(
  domain: XmlElement,
  sharedPaths: readonly string[],
): readonly OpenImage[] {
  return disksOf(domain).flatMap(({ name, file, format, backingFiles, isReadOnly, element }) => {
    if (isReadOnly) return [];
    const image = { drive: name, format, backingFiles };
    if (file !== null) return { ...image, file, isShared: isDeclaredShared(file, sharedPaths) };
    const cephImageName = cephNameOf(element);
    return cephImageName === null
      ? []
      : { ...image, file: cephImageName, isShared: true, isUnreported: true };
  });
}

export function sharedImagesOf({ disks }: Launch): readonly string[] {
  return disks.shared.map(({ file }) => file);
}

/** QEMU knows nothing of a disk that only the stored definition has. */
function withoutChoicesFor(
  unopened: readonly InventoryFile[],
  disks: readonly DomainDisk[],
  options: DiskCopyOptions,
): DiskCopyOptions {
  const isNamedIn = (list: readonly { readonly name: string }[], name: string): boolean =>
    list.some((each) => each.name === name);
  const choices = Object.entries(options.diskChoices ?? {}).filter(
    ([name, choice]) =>
      choice !== 'shared' ||
      !isNamedIn(unopened, name) ||
      isNamedIn(
        disks.filter(({ file }) => file !== null),
        name,
      ),
  );
  return { ...options, diskChoices: Object.fromEntries(choices) };
}

function toNamedFile({
  name,
  file,
  role,
}: InventoryFile): Pick<NamedFile, 'file' | 'use' | 'user'>[] {
  if (isPackaged(file) || (role !== 'medium' && role !== 'backing' && role !== 'boot')) return [];
  return [{ file, use: role, user: name }];
}

function declaredSharedFiles(
  domain: XmlElement,
  sharedPaths: readonly string[],
): readonly string[] {
  const files = filesOfDomain(domain)
    .filter((each) => isDiskImage(each) || each.role === 'nvram')
    .map(({ file }) => file);
  return [...new Set(files)].filter((file) => isDeclaredShared(file, sharedPaths));
}

/** QEMU's drives under libvirt's names. Firmware is left out, because QEMU's stream carries it. */
function drivesWithLibvirtNames(
  blocks: unknown,
  disks: readonly DomainDisk[],
): readonly DriveDefinition[] {
  const unmatchedDrives = new Set(parseDrives(blocks, '/'));
  return disks.flatMap(({ name, file }) => {
    const drive = [...unmatchedDrives].find(
      ({ medium }) => medium !== null && filePathOfImageName(medium.file) === file,
    );
    if (drive === undefined) return [];
    unmatchedDrives.delete(drive);
    return { ...drive, name };
  });
}

/** Tells the destination of the declared files too, and sets apart the backing files that the XML lacks. */
function alignDiskFilesWithXml(
  { copied, shared }: DiskParameters,
  domain: XmlElement,
  declared: readonly string[],
): DiskParameters {
  const domainDiskFiles = new Set(diskFilesOf(domain));
  const unlistedFiles = declared.filter(
    (file) => ![...copied, ...shared].some((disk) => disk.file === file),
  );
  return {
    copied: copied.map((disk) => ({
      ...disk,
      bases: disk.bases.filter(({ file }) => domainDiskFiles.has(file)),
      detectedBases: disk.bases.filter(({ file }) => !domainDiskFiles.has(file)),
    })),
    shared: [...shared, ...unlistedFiles.map((file) => ({ file, inode: null }))],
  };
}
