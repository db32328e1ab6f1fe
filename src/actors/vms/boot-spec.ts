/** Decides whether a VM may boot on a given host, and from which disk files. */

import { withReplacedImage } from '../../hypervisors/qemu/launch/replace-image.ts';
import { refusePassthroughTpm, tpmDirectoryOf } from '../../hypervisors/qemu/tpm/arguments.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { StoredSpec, VmHostServices, VmSpec } from '../../ports/vms.ts';
import {
  type CurrentDisks,
  currentDisks,
  type DeclaredDiskImage,
} from '../../protocols/ownership/history/current-disks.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { unconfirmedStartError } from '../../protocols/recovery/unconfirmed.ts';
import { TPM_DRIVE } from '../../protocols/vmm/open-images.ts';
import {
  onlyBootableHost,
  outdatedDomainFilesError,
  refusalToBoot,
} from '../../protocols/vms/domains/boot.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import {
  checkLocalDisksCurrent,
  type Definition,
  savedHistoryOf,
  validateVmSpec,
  writableImagesOf,
} from '../definitions/definition.ts';
import type { VolumeRegistry } from '../volumes/registry.ts';

/** What a host knows about where the current disks of VMs are. */
export interface DiskLocationFacts extends Pick<VmHostServices, 'lastImageEpoch'> {
  /** This host's name. */
  readonly self: string;
  readonly machine: OwnershipMachine;
  readonly volumes?: VolumeRegistry | undefined;
}

type QemuSpec = Extract<VmSpec, { readonly kind: 'qemu' }>;

/**
 * Builds the definition to store in the log when an operator submits the spec `submittedSpec` on this host.
 */
export function definitionOf(
  vm: string,
  submittedSpec: VmSpec,
  facts: DiskLocationFacts,
): Definition {
  if (submittedSpec.kind === 'memory') return { spec: submittedSpec, images: null };
  const { disksAreCurrent: areDisksCurrent = false, ...spec } = submittedSpec;
  refusePassthroughTpm(vm, spec.args);
  if (!areDisksCurrent) refuseIfDiskIsElsewhere(vm, spec, facts);
  const host = facts.self;
  const images =
    spec.localDisks.length > 0 ? { host, epoch: latestKnownEpoch(vm, host, facts) } : null;
  const revision = facts.machine.histories.get(vm)?.revision ?? 0;
  return revision === 0
    ? { spec, images }
    : { spec, images, disks: { revision, areCurrent: areDisksCurrent } };
}

/**
 * Only the operator knows whether this host's file is a copy of a stopped VM's disk, or an unused
 * image. Under PBFT, other voters repeat a definition without having its files.
 */
function refuseIfDiskIsElsewhere(
  vm: string,
  { localDisks }: QemuSpec,
  { self, machine }: DiskLocationFacts,
): void {
  if (machine.get(vm) !== null || machine.eraVoting.era.engine === 'pbft') return;
  for (const { file, host, movedAt } of machine.histories.get(vm)?.images ?? []) {
    if (!localDisks.includes(file) || host === null || host === self || movedAt > 0) continue;
    throw disksNotCurrentError(
      vm,
      `"${vm}" last wrote to ${file} on "${host}", not on "${self}"`,
      `Define the VM on "${host}".`,
    );
  }
}

/** The only host that has the VM's current disks; null when every host sees them. */
export function hostWithCurrentDisks(
  vm: string,
  definition: Definition,
  facts: DiskLocationFacts,
): string | null {
  const { spec } = definition;
  if (spec.kind === 'libvirt')
    return onlyBootableHost(
      facts.volumes?.withProvenSharedDisks(vm, spec) ?? spec,
      facts.machine.histories.get(vm),
    );
  const disks = disksOf(vm, definition, facts);
  if (disks.type === 'unreported') return disks.host;
  const trackedDisks = disks.type === 'known' ? disks.followed : [];
  const local = trackedDisks.find(({ image }) => image.host !== null);
  return local?.image.host ?? definition.images?.host ?? null;
}

/**
 * Returns the VM's spec for booting on `host`, with its disk paths updated to the current images.
 * Throws a `DwcpError` if the VM must not boot there. It is called when a host is chosen, again on
 * that host just before it registers the VM, and in a failover after that host has taken ownership.
 */
export function resolveBootSpec(
  vm: string,
  definition: Definition,
  host: string,
  facts: DiskLocationFacts,
): StoredSpec {
  const unconfirmed = unconfirmedStartError(vm, facts.machine);
  if (unconfirmed !== null) throw unconfirmed;
  const history = facts.machine.histories.get(vm);
  refuseIfOutdatedAtBackup(vm, definition, history);
  if (definition.spec.kind === 'libvirt') {
    const specWithProvenSharedDisks =
      facts.volumes?.withProvenSharedDisks(vm, definition.spec) ?? definition.spec;
    const refusal = refusalToBoot(vm, specWithProvenSharedDisks, host, history);
    if (refusal !== null) throw refusal;
    return definition.spec;
  }
  const spec = specWithCurrentImages(vm, definition, host, facts);
  if (spec.kind === 'memory' || !declaresTpm(spec) || hasRunWithTpm(definition, history))
    return spec;
  return { ...spec, mayCreateTpm: true };
}

function refuseIfOutdatedAtBackup(
  vm: string,
  definition: Definition,
  history: VmHistory | null,
): void {
  const refusal = savedHistoryOf(definition, history)?.refusal;
  if (refusal === undefined) return;
  const error =
    definition.spec.kind === 'libvirt' ? outdatedDomainFilesError : disksNotCurrentError;
  throw error(vm, `when the backup was taken, ${refusal}`);
}

/** The spec with the paths of the current images. Throws unless `host` has them. */
export function specWithCurrentImages(
  vm: string,
  definition: Definition,
  host: string,
  facts: DiskLocationFacts,
): VmSpec {
  const spec = validateVmSpec(definition.spec);
  if (spec.kind === 'memory') return spec;
  const disks = disksOf(vm, definition, facts);
  if (disks.type === 'unreported') {
    throw disksNotCurrentError(
      vm,
      `the current disks of "${vm}" are on "${disks.host}", but their file names were never reported to the cluster`,
    );
  }
  if (disks.type === 'unmatched') {
    throw disksNotCurrentError(
      vm,
      `"${vm}" last wrote to ${disks.image.file}, so ${disks.declaredFile} may be out of date`,
    );
  }
  const { followed } = disks;
  const hasKnownHost = (file: string): boolean =>
    followed.some(({ declaredFile, image }) => declaredFile === file && image.host !== null);
  // A restored definition also declares the files that its disks had before they migrated.
  const isFormerDiskFile = (file: string): boolean =>
    spec.localDisks.some(hasKnownHost) &&
    !writableImagesOf(spec.args).includes(file) &&
    !spec.args.some((arg) => arg.includes(file));
  if (!spec.localDisks.every((file) => hasKnownHost(file) || isFormerDiskFile(file)))
    checkLocalDisksCurrent(vm, definition, host, latestKnownEpoch(vm, host, facts));
  for (const disk of followed) checkTrackedDisk(vm, disk, spec, host, facts.machine);
  const current = followed.reduce(withCurrentImage, spec);
  for (const disk of followed) checkImageReplacedInArgs(vm, disk, current, definition);
  return validateVmSpec(current);
}

/**
 * The images that a snapshot may have covered unknown to the log, because the VM died first or its
 * agent was down. None if the operator has declared the disks current since the VM last ran.
 */
export function maybeSnapshottedImages(
  spec: StoredSpec,
  definition: Definition | null,
  history: VmHistory | null,
): readonly string[] {
  if (spec.kind !== 'qemu' || definition === null) return [];
  const savedImages = savedHistoryOf(definition, history)?.images;
  if (savedImages) return writableImagesOf(spec.args).filter((top) => savedImages.includes(top));
  if (history === null || areDisksDeclaredCurrent(definition, history)) return [];
  return writableImagesOf(spec.args).filter((top) =>
    history.images.some(({ file }) => file === top),
  );
}

export function unloggedSnapshotError(vm: string, disk: string, overlay: string): DwcpError {
  return disksNotCurrentError(
    vm,
    `${overlay} is a snapshot on top of ${disk}, and may have the last writes of "${vm}"`,
  );
}

function areDisksDeclaredCurrent({ disks }: Definition, history: VmHistory): boolean {
  return disks?.areCurrent === true && disks.revision >= history.revision;
}

/** Whether the directory of the VM's TPM is among its declared disks. */
function declaresTpm(spec: QemuSpec): boolean {
  const directory = tpmDirectoryOf(spec.args);
  if (directory === null) return false;
  const declared = [...spec.sharedDisks, ...spec.localDisks];
  return declared.includes(directory) || declared.includes(`${directory}/`);
}

export function hasRunWithTpm(definition: Definition, history: VmHistory | null): boolean {
  if (savedHistoryOf(definition, history)?.hasTpmState) return true;
  return history?.images.some(({ drive }) => drive === TPM_DRIVE) ?? false;
}

function disksOf(
  vm: string,
  { spec, disks }: Definition,
  { machine }: DiskLocationFacts,
): CurrentDisks {
  const { args = [], sharedDisks = [], localDisks = [] } = spec.kind === 'qemu' ? spec : {};
  const { revision = 0, areCurrent = false } = disks ?? {};
  const files = {
    sharedFiles: sharedDisks,
    localFiles: localDisks,
    topFiles: writableImagesOf(args),
  };
  return currentDisks({ ...files, revision, areCurrent }, machine.histories.get(vm));
}

function checkTrackedDisk(
  vm: string,
  { declaredFile, image }: DeclaredDiskImage,
  { sharedDisks }: QemuSpec,
  host: string,
  machine: OwnershipMachine,
): void {
  const imageLocation = image.host === null ? image.file : `${image.file} on "${image.host}"`;
  const what = `the disk ${declaredFile} of "${vm}" has its last writes in ${imageLocation}`;
  if (image.host !== null && image.host !== host) {
    throw disksNotCurrentError(vm, `${what}, not on "${host}"`, `Start the VM on "${image.host}".`);
  }
  if (image.file === declaredFile) return;
  if (image.format === '' || !image.file.startsWith('/')) {
    throw disksNotCurrentError(vm, `${what}, which cannot be opened from its name alone`);
  }
  // The name of the current image was reported by the VM's owner, and under PBFT that host may be
  // malicious. So accept only a file on that host itself, or a shared file in the VM's definition.
  const isDeclaredShared = sharedDisks.includes(image.file);
  if (machine.eraVoting.era.engine === 'pbft' && image.host === null && !isDeclaredShared) {
    throw disksNotCurrentError(
      vm,
      `${what}, according to only one host, which is not enough under pbft`,
    );
  }
}

/**
 * Throws if an outdated image could not be replaced in the QEMU arguments. They may name a disk in
 * a form that is not parsed here, such as a `json:` name or a server address.
 */
function checkImageReplacedInArgs(
  vm: string,
  { declaredFile, image }: DeclaredDiskImage,
  { args }: QemuSpec,
  { disks }: Definition,
): void {
  if (image.file === declaredFile) return;
  const topFiles = writableImagesOf(args);
  const hasMovedSinceDefinition = image.drive !== null && image.movedAt > (disks?.revision ?? 0);
  const isNewImageMissing = hasMovedSinceDefinition && !topFiles.includes(image.file);
  if (!isNewImageMissing && !topFiles.includes(declaredFile)) return;
  const what = `the disk ${declaredFile} of "${vm}" has its last writes in ${image.file}`;
  throw disksNotCurrentError(
    vm,
    `${what}, but dwcp cannot substitute that file in the VM's QEMU arguments`,
  );
}

function withCurrentImage(spec: QemuSpec, { declaredFile, image }: DeclaredDiskImage): QemuSpec {
  const declared = (files: readonly string[], includesImage: boolean): readonly string[] => [
    ...files.filter((file) => file !== image.file),
    ...(includesImage ? [image.file] : []),
  ];
  const isReplaced =
    image.file !== declaredFile && writableImagesOf(spec.args).includes(declaredFile);
  return {
    ...spec,
    args: isReplaced ? withReplacedImage(spec.args, declaredFile, image) : spec.args,
    sharedDisks: declared(spec.sharedDisks, image.host === null),
    localDisks: declared(spec.localDisks, image.host !== null),
  };
}

/**
 * The VM's latest known ownership epoch, which rises with each new owner. It reveals whether the VM
 * ran elsewhere since its local disks were declared. 0 if neither the log nor this host knows it.
 */
function latestKnownEpoch(
  vm: string,
  host: string,
  { self, machine, lastImageEpoch }: DiskLocationFacts,
): number {
  const entry = machine.get(vm);
  // Ignore the VM's ownership epoch if it rose only because `host` itself registered the VM in
  // order to start it. The VM did not change hosts then, even if that host's agent died before the
  // VM ran.
  const wasRegisteredByHost = entry?.owner === host && entry.by.type === 'registered';
  return Math.max(
    wasRegisteredByHost ? 0 : (entry?.epoch ?? 0),
    host === self ? lastImageEpoch(vm) : 0,
  );
}

function disksNotCurrentError(vm: string, what: string, firstRemedy?: string): DwcpError {
  const define = shell`dwcp vm define ${vm} --disks-are-current ...`;
  const remedy = `Started this way, the VM could boot from outdated disk files. To name the right files yourself, or to accept losing the newer writes, define the VM again: ${define}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: firstRemedy === undefined ? remedy : `${firstRemedy} ${remedy}`,
  });
}
