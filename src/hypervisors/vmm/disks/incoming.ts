/**
 * The destination side of a migration with disks. It wraps the object that receives the VM's RAM,
 * and adds the disks by running the `IncomingDisks` state machine.
 */

import type { Clock, Timer } from '../../../ports/clock.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
  ReceivedPages,
  VmmIncoming,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { Closable, DiskHost, DiskWriter } from '../../../ports/vmm/disk-host.ts';
import type {
  IdentifiedFile,
  ReadOnlyImageStore,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type { DiskOffer } from '../../../ports/vmm/disk-parameters.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import {
  type PageRegion,
  pageRegionsOf,
  regionIndexAt,
} from '../../../protocols/migration/page-space.ts';
import { transferOptionsForDisk } from '../../../protocols/vmm/disks/copied-disks.ts';
import {
  IncomingDisks,
  type IncomingEffect,
  type IncomingInput,
  type IncomingTask,
  type TakeoverMode,
} from '../../../protocols/vmm/disks/incoming.ts';
import { checkTargetIntact, type OpenedTargetFile } from '../../../protocols/vmm/disks/intact.ts';
import {
  keepImageForRetry,
  type MigrationIdentity,
  markImagesCurrent,
} from '../../../protocols/vmm/disks/records.ts';
import {
  checkAgentSpaceReserve,
  type DiskSpaceContext,
  selectTooLargeImages,
} from '../../../protocols/vmm/disks/space.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import {
  attempt,
  runSteps,
  type Steps,
  startCall,
  tryCall,
  trySteps,
} from '../../../util/steps.ts';
import { StateMachineRunner } from '../machine-runner.ts';
import { runQmpSequence } from '../run-qmp-sequence.ts';
import { decide } from './decide.ts';
import { type DiskWork, forAllDisks, forAllDisksSettled } from './fan-out.ts';
import { addHomeBitmaps } from './home-bitmaps.ts';
import { applyImageChanges, deletePartialImages, writeRecords } from './image-changes.ts';

/**
 * An image on this host that receives one of the VM's disks. It is reserved for this migration and
 * open.
 */
export interface OpenTargetImage {
  readonly target: TargetImage;
  readonly opened: OpenedTargetFile;
  readonly writer: DiskWriter;
  readonly offer: DiskOffer;
}

/** The part of a migration that receives the VM's RAM. */
export interface IncomingRamReceiver extends IncomingGuest, VmmIncoming {
  /** Absent if QEMU takes no commands before it runs, as under libvirt. */
  readonly process?: Pick<QemuProcess, 'execute'>;
}

export interface IncomingWithDisksDependencies {
  readonly memory: IncomingRamReceiver;
  readonly disks: readonly OpenTargetImage[];
  readonly migration: MigrationIdentity;
  readonly options: IncomingOptions;
  readonly host: DiskHost;
  readonly clock: Clock;
  /** The targets on this host that have space reserved. These disks leave it when they are closed. */
  readonly reservedTargets: Set<TargetImage>;
}

export class IncomingWithDisks implements IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  readonly vmm: VmmIncoming = this;
  readonly pages: ReceivedPages | undefined;
  readonly #dependencies: IncomingWithDisksDependencies;
  readonly #regions: readonly PageRegion[];
  readonly #runner: StateMachineRunner<never, IncomingInput, IncomingEffect>;
  readonly #pendingCallbacks = {
    loaded: [] as Completion<void>[],
    discarded: [] as Completion<void>[],
  };
  readonly #readySignalReceiver: Closable | null = null;
  /** The source has sent everything, so the images could become the only current ones. */
  #mayImagesBeComplete = false;
  #onArrived: Completion<Guest> = () => {};
  #onSuspended: Completion<Guest> = () => {};
  #suspendedGuest: Guest | null = null;
  #pendingImageRecordWrite: Closable | null = null;
  #flushTimer: Timer | null = null;

  /** Starts receiving the blocks of all disks. Throws if the link to the source is closed. */
  constructor(dependencies: IncomingWithDisksDependencies) {
    const { memory, disks, options, host, clock } = dependencies;
    const offers = disks.map(({ offer }) => offer);
    this.#dependencies = dependencies;
    this.endpoint = { ...memory.endpoint, disks: offers };
    this.pages = memory.pages && {
      keepsPages: memory.pages.keepsPages,
      hashReceived: memory.pages.hashReceived.bind(memory.pages),
      suspend: (done) => this.#suspendMigration(done),
    };
    this.#regions = pageRegionsOf(options.description);
    const perform = (effect: IncomingEffect): void => this.#perform(effect);
    const machine = new IncomingDisks();
    this.#runner = new StateMachineRunner({ machine, process: null, clock, perform });
    const onFailure = (error: DwcpError): void =>
      this.#runner.send({ type: 'transferFailed', error });
    for (const [index, { writer }] of disks.entries())
      writer.receive(transferOptionsForDisk(options, index), onFailure);
    if (offers.some(({ isSurveyed }) => isSurveyed)) {
      this.#readySignalReceiver = host.awaitReadySignal(
        transferOptionsForDisk(options, disks.length),
        (sourceReadyOutcome) => {
          return sourceReadyOutcome.ok
            ? this.#runner.send({ type: 'sourceReady' })
            : onFailure(sourceReadyOutcome.error);
        },
      );
    }
    this.#runner.send({ type: 'start' });
  }

  get warnings(): MigrationWarnings | null {
    return this.#dependencies.memory.warnings;
  }

  get reference(): GuestReference {
    return this.#dependencies.memory.reference;
  }

  recheckAdmission(done: Completion<void>): void {
    const { memory } = this.#dependencies;
    this.#checkTargetsIntact((checked) =>
      checked.ok ? memory.recheckAdmission(done) : done(checked),
    );
  }

  #checkTargetsIntact(done: Completion<void>): void {
    this.#checkEachDisk(
      ({ target, opened }, { files }) => checkTargetIntact(target, opened, files),
      done,
    );
  }

  #checkEachDisk(
    check: (disk: OpenTargetImage, view: DiskSpaceContext) => void,
    done: Completion<void>,
  ): void {
    const { disks, host, clock, migration } = this.#dependencies;
    const checkOne: DiskWork<OpenTargetImage> = (disk, checked) =>
      runSteps(
        clock,
        decide(host, (view) => check(disk, { ...view, vm: migration.vm })),
        checked,
      );
    forAllDisks(disks, checkOne, done);
  }

  loaded(done: Completion<void>): void {
    const { disks, clock } = this.#dependencies;
    const hung = disks.find(({ writer }) => writer.wouldHangOnClose());
    // The VM is paused now, and would stay so until a time limit ends the wait.
    if (hung !== undefined)
      return void clock.setTimer(clock.nowUs(), () => done(failed(hungImageError(hung.target))));
    this.#mayImagesBeComplete = true;
    this.#pendingCallbacks.loaded.push(done);
    this.#runner.send({ type: 'load' });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const { disks, memory, clock } = this.#dependencies;
    const index = regionIndexAt(this.#regions, firstPage);
    const [disk, region] = [disks[index - 1], this.#regions[index]];
    if (disk === undefined || region === undefined)
      return memory.digests(firstPage, pageCount, done);
    if (firstPage + pageCount <= region.endPage) {
      return disk.writer.digests(firstPage - region.firstPage, pageCount, done);
    }
    const error = protocolViolation(
      'the source sent an invalid message: a list of checksums that spans more than one disk',
    );
    clock.setTimer(clock.nowUs(), () => done(failed(error)));
  }

  #suspendMigration(done: Completion<Guest>): void {
    this.#onSuspended = done;
    this.#runner.send({ type: 'suspend' });
  }

  resume(done: Completion<Guest>): void {
    this.#arrive('resume', done);
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#arrive('arrivePaused', done);
  }

  lendPages(): void {
    this.#dependencies.memory.lendPages?.();
  }

  detach(): void {
    this.#pendingImageRecordWrite?.close();
    this.#runner.send({ type: 'detach' });
    this.#dependencies.memory.detach();
  }

  discard(done: Completion<void>): void {
    this.#pendingCallbacks.discarded.push(done);
    this.#runner.send({ type: 'discard' });
  }

  #arrive(takeover: TakeoverMode, done: Completion<Guest>): void {
    this.#onArrived = done;
    this.#runner.send({ type: 'arrive', takeover });
  }

  #perform(effect: IncomingEffect): void {
    const { memory, options, clock } = this.#dependencies;
    switch (effect.type) {
      case 'run':
        return this.#run(effect.task, (outcome) => {
          this.#runner.send({ type: 'done', task: effect.task, outcome });
        });
      case 'scheduleFlush':
        this.#flushTimer = clock.setTimer(clock.nowUs() + effect.afterMs * 1000, () => {
          this.#runner.send({ type: 'flushDue' });
        });
        return;
      case 'takeOver':
        return memory[effect.takeover](this.#onArrived);
      case 'notArrived':
        return this.#onArrived(effect.outcome);
      case 'suspended':
        return this.#onSuspended(
          effect.outcome.ok ? succeeded(this.#suspendedGuest as Guest) : effect.outcome,
        );
      case 'failure':
        return options.onFailure(effect.error);
      case 'loaded':
      case 'discarded':
        for (const done of this.#pendingCallbacks[effect.type].splice(0)) done(effect.outcome);
    }
  }

  /** Keeps the images of a failed migration for a retry, unless they fill their file system. */
  *#keepOrDeleteImages(): Steps<void> {
    const { host, migration } = this.#dependencies;
    const isPartial = !this.#mayImagesBeComplete;
    const { own, tooLarge } = yield* decide(host, (view) => {
      const own = this.#ownImages(view);
      return { own, tooLarge: this.#tooLargeImagesOf(own, view) };
    });
    const deleting = startCall<void>((done) =>
      deletePartialImages(
        host,
        tooLarge.map(({ opened }) => opened),
        done,
      ),
    );
    for (const image of own.filter((each) => !tooLarge.includes(each))) {
      const ifStillOwn = (view: ReadOnlyImageStore) =>
        this.#ownImages(view).filter((each) => each === image);
      const keeping = applyImageChanges(host, (view) =>
        ifStillOwn(view).flatMap(({ target }) =>
          keepImageForRetry(target, migration, view.files, isPartial),
        ),
      );
      if ((yield* trySteps(keeping)).ok) continue;
      // A full disk may refuse the record, without which no later migration can reclaim the image.
      const unrecorded = yield* decide(host, (view) =>
        this.#tooLargeImagesOf(ifStillOwn(view), view),
      );
      yield* tryCall<void>((done) =>
        deletePartialImages(
          host,
          unrecorded.map(({ opened }) => opened),
          done,
        ),
      );
    }
    yield* deleting;
  }

  /**
   * The images are no longer reserved, so another migration may have taken one. A file that has
   * replaced an image is not dwcp's to record or delete either, and on hung storage any may have.
   */
  #ownImages({ files, records }: ReadOnlyImageStore): readonly OpenTargetImage[] {
    const { disks, migration, reservedTargets } = this.#dependencies;
    const isOwn = ({ file, identity }: IdentifiedFile): boolean =>
      files.identityOf(file) === identity &&
      ![...reservedTargets].some((other) => other.file === file) &&
      records
        .recordsOfFiles([file])
        .every(({ migrationId }) => migrationId === migration.migrationId);
    return disks.filter(({ opened }) => {
      const outcome = attempt(() => isOwn(opened));
      return outcome.ok && outcome.value;
    });
  }

  #tooLargeImagesOf(
    images: readonly OpenTargetImage[],
    view: ReadOnlyImageStore,
  ): readonly OpenTargetImage[] {
    if (this.#mayImagesBeComplete) return [];
    const targets = images.map(({ target }) => target);
    const selection = attempt(() =>
      selectTooLargeImages(targets, { ...view, vm: this.#dependencies.migration.vm }),
    );
    return selection.ok ? images.filter(({ target }) => selection.value.includes(target)) : [];
  }

  #flush(done: Completion<void>): void {
    const checkSpace = (checked: Completion<void>): void =>
      this.#checkEachDisk(
        ({ target, opened }, view) => checkAgentSpaceReserve(target, opened.usedBytes, view),
        checked,
      );
    const flushAll = (flushed: Completion<void>): void =>
      forAllDisks(
        this.#dependencies.disks,
        ({ writer }, onFlushed) => writer.flush(onFlushed),
        flushed,
      );
    forAllDisks([checkSpace, flushAll], (work, ended) => work(ended), done);
  }

  #run(task: IncomingTask, done: Completion<void>): void {
    const { memory, disks, migration, host, reservedTargets } = this.#dependencies;
    const targets = disks.map(({ target }) => target);
    switch (task) {
      case 'survey':
        return forAllDisks(disks, sendBlockHashesIfOffered, done);
      case 'flush':
        return this.#flush(done);
      case 'closeImages':
        this.#flushTimer?.cancel();
        this.#readySignalReceiver?.close();
        this.#pendingImageRecordWrite?.close();
        for (const target of targets) reservedTargets.delete(target);
        return forAllDisksSettled(disks, ({ writer }, closed) => writer.close(closed), done);
      case 'loadMemory':
        return memory.loaded((loaded) =>
          loaded.ok ? this.#checkTargetsIntact(done) : done(loaded),
        );
      case 'addHomeBitmaps':
        if (memory.process === undefined) return done(succeeded(undefined));
        return runQmpSequence(memory.process, addHomeBitmaps(targets, migration.epoch), done);
      case 'settleRecords': {
        const files = targets.map(({ file }) => file);
        this.#pendingImageRecordWrite = writeRecords(
          host,
          (view) => markImagesCurrent(migration.vm, files, view),
          done,
        );
        return;
      }
      case 'suspendMemory':
        return memory.pages?.suspend((guest) => {
          if (guest.ok) this.#suspendedGuest = guest.value;
          done(guest.ok ? succeeded(undefined) : guest);
        });
      case 'discardMemory':
        return memory.discard(done);
      case 'keepOrDeleteImages':
        return runSteps(this.#dependencies.clock, this.#keepOrDeleteImages(), done);
    }
  }
}

/**
 * Reads an existing destination image and sends its block hashes, so that the source can skip equal
 * blocks. No hashes are sent for the unchanged image that the VM left here earlier, because the
 * source has a dirty bitmap of all writes since then.
 */
function sendBlockHashesIfOffered(
  { writer, offer }: OpenTargetImage,
  done: Completion<void>,
): void {
  if (offer.isSurveyed) writer.sendBlockHashes(offer.holds !== 'departure', done);
  else done(succeeded(undefined));
}

function hungImageError({ file }: TargetImage): DwcpError {
  return new DwcpError('ERR_DWCP_STORAGE', `the storage of ${file} does not answer a read`, {
    hint: 'Check that storage on the destination, then migrate again.',
  });
}
