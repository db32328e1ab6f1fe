/** Receives the disks of a domain. Unless the operator names another path, each keeps its own. */

import type { Clock } from '../../../ports/clock.ts';
import type {
  GuestDescription,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { DomainDiskHost } from '../../../ports/libvirt/disks.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { DiskSpace } from '../../../ports/warnings.ts';
import { checkDisksBelongToDomain } from '../../../protocols/libvirt/disks/checks.ts';
import { withDestinationImages } from '../../../protocols/libvirt/disks/placement.ts';
import { diskFilesOf, isPackaged } from '../../../protocols/libvirt/files.ts';
import { domainWithImages } from '../../../protocols/libvirt/snapshots.ts';
import { textAt } from '../../../protocols/libvirt/xml.ts';
import { checkImagesCurrent } from '../../../protocols/vmm/disks/records.ts';
import { isDeviceLargerThanDisk } from '../../../protocols/vmm/disks/targets.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, runSteps, type Steps } from '../../../util/steps.ts';
import { needsDestinationCheck } from '../../vmm/disk-parameters.ts';
import { decide } from '../../vmm/disks/decide.ts';
import type { IncomingRamReceiver } from '../../vmm/disks/incoming.ts';
import {
  type PreparationDependencies,
  prepareWithDisks,
} from '../../vmm/disks/prepare-incoming.ts';
import { withAllowedBases } from './detected-bases.ts';

export interface ArrivingDisksDependencies {
  readonly host: DomainDiskHost;
  readonly clock: Clock;
  /** The running domain, as the source described it. It must have passed the allow list. */
  readonly domain: XmlElement;
  /** Fails if the allow list refuses this XML. It judges the paths that an operator chose. */
  readonly checkXmlAllowed: (domain: XmlElement, done: Completion<void>) => void;
}

/** Makes a domain's XML, running or as defined, name this host's images. */
export type DiskPathRewriter = (domain: XmlElement) => XmlElement;

/** Opens the images, lets `prepare` start QEMU on them, and adds the disks to what it returns. */
export function* receiveDisks(
  dependencies: ArrivingDisksDependencies,
  options: IncomingOptions,
  prepare: (rewriteDiskPaths: DiskPathRewriter) => Steps<IncomingRamReceiver>,
): Steps<IncomingGuest> {
  const { host, clock } = dependencies;
  const { contents, reserved } = host;
  const sourceDescription = yield* admitDisks(dependencies, options.description);
  const description = contents
    ? yield* call<GuestDescription>((done) => contents.compare(sourceDescription, done))
    : sourceDescription;
  const diskParameters = description.launch.disks;
  if (!needsDestinationCheck(diskParameters)) return yield* prepare((domain) => domain);
  const prepareMemory: PreparationDependencies['prepareMemory'] = (images, done) =>
    runSteps(
      clock,
      prepare((domain) => withDestinationImages(domain, images)),
      done,
    );
  const preparation = {
    host,
    clock,
    parameters: diskParameters,
    options,
    reservedTargets: reserved,
    keepsPaths: true,
    prepareMemory,
  };
  return yield* call((done: Completion<IncomingGuest>) => prepareWithDisks(preparation, done));
}

/** The dry run. Returns what the disks would take of the data directory. */
export function* dryRunReceiveDisks(
  dependencies: ArrivingDisksDependencies,
  sourceDescription: GuestDescription,
): Steps<DiskSpace | null> {
  const { checkTargetImages } = dependencies.host;
  const description = yield* admitDisks(dependencies, sourceDescription);
  return checkTargetImages
    ? yield* call<DiskSpace | null>((done) => checkTargetImages(description, done))
    : null;
}

/** Checks the source's lists of disks, and returns its description with the bases that this host may use. */
function* admitDisks(
  { host, domain, checkXmlAllowed }: ArrivingDisksDependencies,
  description: GuestDescription,
): Steps<GuestDescription> {
  const diskParameters = description.launch.disks;
  checkDisksBelongToDomain(domain, diskParameters);
  const images = yield* decide(host, ({ files }) =>
    diskParameters.copied.map(({ file: sourceFile, target, format, sizeBytes }) => {
      const file = target ?? sourceFile;
      const diskSizeOnDeviceBytes = isDeviceLargerThanDisk(file, { format, sizeBytes }, files)
        ? sizeBytes
        : null;
      const isDevice = files.isDevice(file);
      return {
        sourceFile,
        file,
        format,
        isDevice,
        limitBytes: diskSizeOnDeviceBytes,
        backingFiles: [],
      };
    }),
  );
  const rewrittenDomain = withDestinationImages(domain, images);
  if (diskParameters.copied.some(({ target }) => target !== null))
    yield* call<void>((done) => checkXmlAllowed(rewrittenDomain, done));
  // The allow list lets a VM read a package's disc, but lets no migration write one.
  const packaged = images.map(({ file }) => file).filter(isPackaged);
  if (packaged.length > 0) {
    const id = { name: textAt(domain, 'name') ?? '', uuid: textAt(domain, 'uuid') ?? '' };
    yield* call<void>((done) => checkXmlAllowed(domainWithImages(id, packaged), done));
  }
  // The backing files of a copied disk are used only if they have no record.
  const copied = diskParameters.copied.map(({ file }) => file);
  yield* decide(host, ({ records }) => checkImagesCurrent(records, diskFilesOf(domain, copied)));
  return yield* withAllowedBases(description, domain, checkXmlAllowed);
}
