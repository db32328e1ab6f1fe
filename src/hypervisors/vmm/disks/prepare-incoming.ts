/**
 * Prepares the images that receive a VM's migrated disks, and starts the destination QEMU with
 * them.
 */

import type { Clock } from '../../../ports/clock.ts';
import type { IncomingGuest, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import type {
  DestinationImage,
  FoundImage,
  ImageRecord,
  ReadOnlyImageStore,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import {
  DiskPreparation,
  type PreparationEffect,
} from '../../../protocols/vmm/disks/preparation.ts';
import {
  type ImageChange,
  type MigrationIdentity,
  reserveImage,
  undoImageReservation,
} from '../../../protocols/vmm/disks/records.ts';
import { selectImagesToReclaim } from '../../../protocols/vmm/disks/space.ts';
import {
  checkTargetUntouched,
  chooseTargets,
  diskOfferOf,
  matchLocalFiles,
  type TargetContext,
  targetChangedError,
  targetFile,
  verifySharedDisk,
} from '../../../protocols/vmm/disks/targets.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';

import {
  attempt,
  call,
  callWithThrowAsFailure,
  runSteps,
  type Steps,
  sleep,
} from '../../../util/steps.ts';
import { forAllDisksSettled } from './fan-out.ts';
import { applyImageChanges, deletePartialImages, emptyImage } from './image-changes.ts';
import { type IncomingRamReceiver, IncomingWithDisks, type OpenTargetImage } from './incoming.ts';
import { examineTargets, type TargetImageFindings } from './target-evidence.ts';

const EMPTYING_POLL_MS = 20;
/** Leaves time to answer before the source gives up on the preparation. */
const EMPTYING_TIMEOUT_US = 30_000_000;

export interface PreparationDependencies {
  readonly host: DiskHost;
  readonly clock: Clock;
  readonly parameters: DiskParameters;
  readonly options: IncomingOptions;
  /** The targets of all migrations that are writing disks on this host. */
  readonly reservedTargets: Set<TargetImage>;
  /** Whether a disk keeps its path by default, instead of going to the data directory. */
  readonly keepsPaths?: boolean;
  /** Starts the destination QEMU on this host's images. */
  readonly prepareMemory: (
    images: readonly DestinationImage[],
    done: Completion<IncomingRamReceiver>,
  ) => void;
}

export function prepareWithDisks(
  dependencies: PreparationDependencies,
  done: Completion<IncomingGuest>,
): void {
  new IncomingPreparation(dependencies, done).step(succeeded(undefined));
}

/**
 * Chooses the image on this host that will receive each copied disk, or throws the reason why a
 * disk cannot migrate. Changes nothing.
 */
export function chooseTargetImages(
  { copied, shared }: DiskParameters,
  { fingerprints, evidence }: TargetImageFindings,
  { files, records }: ReadOnlyImageStore,
  migration: Omit<TargetContext, keyof ReadOnlyImageStore | 'evidence'>,
): readonly TargetImage[] {
  for (const disk of shared) verifySharedDisk(disk, files);
  const incoming = copied.map((disk) => matchLocalFiles(disk, fingerprints, records));
  return chooseTargets(incoming, { ...migration, files, records, evidence });
}

/**
 * Converts a system call error on a destination image into `ERR_DWCP_STORAGE` with a hint. Other
 * errors are returned unchanged.
 */
export function toTargetStorageError(error: DwcpError): DwcpError {
  const { cause } = error;
  const isGenericError = error.code === 'ERR_DWCP_GUEST_FAILED';
  if (!isGenericError || !(cause instanceof Error) || !('syscall' in cause)) return error;
  return new DwcpError(
    'ERR_DWCP_STORAGE',
    `cannot prepare the target image of a disk: ${cause.message}`,
    {
      cause,
      hint: "The destination's agent must be able to write there; --disk NAME=PATH selects another path.",
    },
  );
}

class IncomingPreparation {
  readonly #dependencies: PreparationDependencies;
  readonly #done: Completion<IncomingGuest>;
  readonly #machine: DiskPreparation;
  readonly #migration: MigrationIdentity;
  #targets: readonly TargetImage[] = [];
  readonly #undoByTarget = new Map<TargetImage, readonly ImageChange[]>();
  readonly #openTargets: OpenTargetImage[] = [];
  #targetFindings: TargetImageFindings = { fingerprints: new Map(), evidence: new Map() };
  #memory: IncomingRamReceiver | null = null;
  #incoming: IncomingGuest | null = null;

  constructor(dependencies: PreparationDependencies, done: Completion<IncomingGuest>) {
    const { description, migrationId, epoch } = dependencies.options;
    this.#dependencies = dependencies;
    this.#done = done;
    this.#machine = new DiskPreparation(dependencies.parameters.copied.length);
    this.#migration = { vm: description.name, migrationId, epoch };
  }

  step(outcome: Outcome<unknown>): void {
    for (const effect of this.#machine.step(outcome)) this.#perform(effect);
  }

  #perform(effect: PreparationEffect): void {
    const { host, clock, reservedTargets } = this.#dependencies;
    const next = (outcome: Outcome<unknown>): void => this.step(outcome);
    switch (effect.type) {
      case 'sample':
        return this.#examineTargets();
      case 'claim':
        return runSteps(clock, this.#reserveTargets(), next);
      case 'open':
        return this.#open(this.#targets[effect.disk] as TargetImage);
      case 'launch':
        return this.#launchQemu();
      case 'connect':
        return next(attempt(() => this.#createIncomingGuest(this.#memory as IncomingRamReceiver)));
      case 'close':
        return forAllDisksSettled(
          this.#openTargets,
          ({ writer }, closed) => writer.close(closed),
          next,
        );
      case 'discard':
        return this.#memory === null ? next(succeeded(undefined)) : this.#memory.discard(next);
      case 'unclaim':
        for (const target of this.#targets) reservedTargets.delete(target);
        for (const undo of this.#undoByTarget.values())
          attempt(() => applyImageChanges(host, undo));
        return next(succeeded(undefined));
      case 'finish':
        if (!effect.outcome.ok)
          return this.#done(failed(toTargetStorageError(effect.outcome.error)));
        return this.#done(succeeded(this.#incoming as IncomingGuest));
    }
  }

  #examineTargets(): void {
    const { host, clock, parameters, options, keepsPaths = false } = this.#dependencies;
    const examineSteps = examineTargets(host, parameters.copied, options.description, keepsPaths);
    runSteps(clock, examineSteps, (findingsOutcome) => {
      if (findingsOutcome.ok) this.#targetFindings = findingsOutcome.value;
      this.step(findingsOutcome);
    });
  }

  /**
   * The space of an image that is being emptied counts as neither free nor reclaimable. After the
   * timeout, the disks must fit without it.
   */
  *#awaitFreedSpace(): Steps<void> {
    const { host, clock, parameters, keepsPaths = false } = this.#dependencies;
    const { files, records } = host;
    const pathContext = { files, records, vm: this.#migration.vm, keepsSourcePaths: keepsPaths };
    const paths = parameters.copied
      .map((disk) => matchLocalFiles(disk, this.#targetFindings.fingerprints, records))
      .filter(({ hasMedium }) => !hasMedium)
      .map((incoming) => targetFile(incoming, pathContext));
    const untilUs = clock.nowUs() + EMPTYING_TIMEOUT_US;
    while (paths.some((path) => files.isFreeingSpaceFor(path)) && clock.nowUs() < untilUs)
      yield* sleep(clock, EMPTYING_POLL_MS);
  }

  *#reserveTargets(): Steps<void> {
    const { host, parameters, options, reservedTargets, keepsPaths = false } = this.#dependencies;
    yield* this.#awaitFreedSpace();
    const resumedMigrationId = options.former === undefined ? null : options.migrationId;
    const arrival = {
      ...this.#migration,
      resumedMigrationId,
      keepsSourcePaths: keepsPaths,
      otherMigrationTargets: [...reservedTargets],
    };
    const targets = chooseTargetImages(parameters, this.#targetFindings, host, arrival);
    const { files, records } = host;
    const partialImages = selectImagesToReclaim(targets, { ...arrival, files, records });
    this.#targets = targets;
    for (const target of targets) reservedTargets.add(target);
    const chosen = targets
      .filter(({ hasMedium }) => !hasMedium)
      .map((target) => ({ target, found: files.inspect(target.file) }));
    yield* call<void>((done) => deletePartialImages(host, partialImages, done));
    if (chosen.length > 0) yield* call<void>((done) => records.prepare(arrival.vm, done));
    for (const { target, found } of chosen) {
      checkTargetUntouched(target, found, files);
      this.#undoByTarget.set(target, undoImageReservation(target, files));
      for (const change of reserveImage(target, this.#migration, files)) {
        if (change.type === 'writeRecord') yield* this.#writeTargetRecord(target, change.record);
        else if (change.type === 'createFile') yield* this.#createTarget(target, found);
        else if (change.type !== 'resizeFile') applyImageChanges(host, [change]);
        else if (change.sizeBytes === 0) yield* this.#emptyTarget(target);
        else yield* call<void>((done) => files.resize(change.file, change.sizeBytes, done));
      }
    }
  }

  *#createTarget(target: TargetImage, found: FoundImage | null): Steps<void> {
    if (found !== null) return;
    const { files } = this.#dependencies.host;
    yield* call<void>((done) => files.create(target.file, done));
    const created = files.inspect(target.file);
    if (created?.fileBytes === 0 && !created.isBusy) return;
    // The file is somebody else's now, and must stay.
    this.#undoByTarget.delete(target);
    throw targetChangedError(target);
  }

  /** Until its record is written, nothing keeps a VM from starting on an image. */
  *#writeTargetRecord(target: TargetImage, record: ImageRecord): Steps<void> {
    const { files, records } = this.#dependencies.host;
    const found = files.inspect(target.file);
    const mayBeNewFile = target.holds === 'zeros' && !found?.isDevice;
    if (mayBeNewFile) yield* call<void>((done) => files.syncParentDirectory(target.file, done));
    yield* call<void>((done) => records.writeAll([record], done));
    const untouchedCheck = attempt(() => checkTargetUntouched(target, found, files));
    if (untouchedCheck.ok) return;
    // The file is somebody else's now, and must stay.
    this.#undoByTarget.set(target, undoImageReservation({ ...target, holds: 'unknown' }, files));
    throw untouchedCheck.error;
  }

  *#emptyTarget(target: TargetImage): Steps<void> {
    const { host } = this.#dependencies;
    // A new file need not queue behind the images that are being emptied.
    if (host.files.inspect(target.file)?.fileBytes === 0) return;
    if (yield* call<boolean>((done) => emptyImage(host, target.file, done))) return;
    // The file is somebody else's now, and must stay. The emptied image remains marked incomplete.
    this.#undoByTarget.delete(target);
    throw targetChangedError(target);
  }

  #open(target: TargetImage): void {
    const { host, options } = this.#dependencies;
    host.openWriter(target, options.digestKey, (opened) => {
      if (opened.ok) {
        const writer = opened.value;
        this.#openTargets.push({
          target,
          writer,
          offer: diskOfferOf(target, writer, options.verify !== 'off'),
        });
      }
      this.step(opened);
    });
  }

  #launchQemu(): void {
    const launch = (done: Completion<IncomingRamReceiver>): void =>
      this.#dependencies.prepareMemory(
        this.#openTargets.map((opened) => this.#toPlacedImage(opened)),
        done,
      );
    callWithThrowAsFailure(launch, (memory) => {
      if (memory.ok) this.#memory = memory.value;
      this.step(memory);
    });
  }

  #createIncomingGuest(memory: IncomingRamReceiver): void {
    const disks = this.#openTargets;
    // Even when no disk is copied, reply with an empty `disks` list. It tells the source that this
    // host has verified the shared disks.
    this.#incoming =
      disks.length === 0
        ? Object.assign(memory, { endpoint: { ...memory.endpoint, disks: [] } })
        : new IncomingWithDisks({
            ...this.#dependencies,
            memory,
            disks,
            migration: this.#migration,
          });
  }

  #toPlacedImage({
    target: { disk, file, isOversized },
    writer,
  }: OpenTargetImage): DestinationImage {
    return {
      sourceFile: disk.file,
      file,
      format: disk.format,
      isDevice: this.#dependencies.host.files.isDevice(file),
      limitBytes: isOversized ? disk.sizeBytes : null,
      backingFiles: writer.backingFiles,
    };
  }
}
