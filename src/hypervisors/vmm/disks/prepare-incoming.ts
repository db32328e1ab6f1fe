/**
 * Prepares the images that receive a VM's migrated disks, and starts the destination QEMU with
 * them.
 */

import type { Clock } from '../../../ports/clock.ts';
import type { IncomingGuest, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DiskHost, DiskWriter } from '../../../ports/vmm/disk-host.ts';
import type {
  DestinationImage,
  FoundImage,
  ReadOnlyImageStore,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import { describeOpenedTarget } from '../../../protocols/vmm/disks/intact.ts';
import {
  DiskPreparation,
  type PreparationEffect,
} from '../../../protocols/vmm/disks/preparation.ts';
import {
  type ImageChange,
  type MigrationIdentity,
  type RecordWrite,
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
  verifySharedDisk,
  writtenTargetFiles,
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
  tryCall,
  trySteps,
} from '../../../util/steps.ts';
import { type Decision, decide } from './decide.ts';
import { forAllDisksSettled } from './fan-out.ts';
import {
  applyImageChanges,
  deletePartialImages,
  emptyImage,
  writeRecords,
} from './image-changes.ts';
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
    const { clock } = this.#dependencies;
    const next = (outcome: Outcome<unknown>): void => this.step(outcome);
    switch (effect.type) {
      case 'sample':
        return this.#examineTargets();
      case 'claim':
        return runSteps(clock, this.#reserveTargets(), next);
      case 'open':
        return runSteps(clock, this.#open(this.#targets[effect.disk] as TargetImage), next);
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
        return runSteps(clock, this.#releaseTargets(), next);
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
    const { fingerprints } = this.#targetFindings;
    const isFreeing: Decision<boolean> = (view) => {
      const pathContext = { ...view, vm: this.#migration.vm, keepsSourcePaths: keepsPaths };
      const paths = writtenTargetFiles(parameters.copied, fingerprints, pathContext);
      return paths.some((path) => view.files.isFreeingSpaceFor(path));
    };
    const untilUs = clock.nowUs() + EMPTYING_TIMEOUT_US;
    while ((yield* decide(host, isFreeing)) && clock.nowUs() < untilUs)
      yield* sleep(clock, EMPTYING_POLL_MS);
  }

  *#reserveTargets(): Steps<void> {
    const { host, reservedTargets } = this.#dependencies;
    yield* this.#awaitFreedSpace();
    const { targets, partialImages, chosen } = yield* decide(host, (view) => this.#choose(view));
    this.#targets = targets;
    for (const target of targets) reservedTargets.add(target);
    yield* call<void>((done) => deletePartialImages(host, partialImages, done));
    if (chosen.length > 0)
      yield* call<void>((done) => host.records.prepare(this.#migration.vm, done));
    for (const { target, found } of chosen) {
      const { undo, changes } = yield* decide(host, ({ files }) => {
        checkTargetUntouched(target, found, files);
        return {
          undo: undoImageReservation(target, files),
          changes: reserveImage(target, this.#migration, files),
        };
      });
      this.#undoByTarget.set(target, undo);
      for (const change of changes) {
        if (change.type === 'writeRecord') yield* this.#writeTargetRecord(target, change);
        else if (change.type === 'createFile') yield* this.#createTarget(target, found);
        else if (change.type !== 'resizeFile') yield* applyImageChanges(host, () => [change]);
        else if (change.sizeBytes === 0) yield* this.#emptyTarget(target);
        else yield* call<void>((done) => host.files.resize(change.file, change.sizeBytes, done));
      }
    }
  }

  #choose(view: ReadOnlyImageStore) {
    const { parameters, options, reservedTargets, keepsPaths = false } = this.#dependencies;
    const arrival = {
      ...this.#migration,
      resumedMigrationId: options.former === undefined ? null : options.migrationId,
      keepsSourcePaths: keepsPaths,
      otherMigrationTargets: [...reservedTargets],
    };
    const targets = chooseTargetImages(parameters, this.#targetFindings, view, arrival);
    const partialImages = selectImagesToReclaim(targets, { ...arrival, ...view });
    const chosen = targets
      .filter(({ hasMedium }) => !hasMedium)
      .map((target) => ({ target, found: view.files.inspect(target.file) }));
    return { targets, partialImages, chosen };
  }

  *#createTarget(target: TargetImage, found: FoundImage | null): Steps<void> {
    if (found !== null) return;
    const { host } = this.#dependencies;
    yield* call<void>((done) => host.files.create(target.file, done));
    const created = yield* decide(host, ({ files }) => files.inspect(target.file));
    if (created?.fileBytes === 0 && !created.isBusy) return;
    // The file is somebody else's now, and must stay.
    this.#undoByTarget.delete(target);
    throw targetChangedError(target);
  }

  /** Until its record is written, nothing keeps a VM from starting on an image. */
  *#writeTargetRecord(target: TargetImage, write: RecordWrite): Steps<void> {
    const { host } = this.#dependencies;
    const { found, undoIfTouched } = yield* decide(host, ({ files }) => ({
      found: files.inspect(target.file),
      undoIfTouched: undoImageReservation({ ...target, holds: 'unknown' }, files),
    }));
    const mayBeNewFile = target.holds === 'zeros' && !found?.isDevice;
    if (mayBeNewFile)
      yield* call<void>((done) => host.files.syncParentDirectory(target.file, done));
    yield* call<void>((done) => writeRecords(host, () => [write], done));
    try {
      yield* decide(host, ({ files }) => checkTargetUntouched(target, found, files));
    } catch (error) {
      // The file is somebody else's now, and must stay.
      this.#undoByTarget.set(target, undoIfTouched);
      throw error;
    }
  }

  *#emptyTarget(target: TargetImage): Steps<void> {
    const { host } = this.#dependencies;
    const image = yield* decide(host, ({ files }) => describeOpenedTarget(target, files));
    // A new file need not queue behind the images that are being emptied.
    if (image.fileBytes === 0 || (yield* emptyImage(host, image))) return;
    // The file is somebody else's now, and must stay. The emptied image remains marked incomplete.
    this.#undoByTarget.delete(target);
    throw targetChangedError(target);
  }

  /** The paths stay reserved until the end, so that no other migration's image is removed. */
  *#releaseTargets(): Steps<void> {
    const { host, reservedTargets } = this.#dependencies;
    for (const undo of this.#undoByTarget.values())
      yield* trySteps(applyImageChanges(host, () => undo));
    for (const target of this.#targets) reservedTargets.delete(target);
  }

  *#open(target: TargetImage): Steps<void> {
    const { host, options } = this.#dependencies;
    const writer = yield* call<DiskWriter>((done) =>
      host.openWriter(target, options.digestKey, done),
    );
    try {
      const opened = yield* decide(host, ({ files }) => describeOpenedTarget(target, files));
      const offer = diskOfferOf(target, writer, options.verify !== 'off');
      this.#openTargets.push({ target, opened, writer, offer });
    } catch (error) {
      yield* tryCall<void>((done) => writer.close(done));
      throw error;
    }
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
    opened,
    writer,
  }: OpenTargetImage): DestinationImage {
    return {
      sourceFile: disk.file,
      file,
      format: disk.format,
      isDevice: opened.isDevice,
      limitBytes: isOversized ? disk.sizeBytes : null,
      backingFiles: writer.backingFiles,
    };
  }
}
