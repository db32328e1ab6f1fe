/**
 * The source side of a migration with disks. It wraps the object that sends the VM's RAM, and adds
 * the disks by running the `OutgoingDisks` state machine.
 */

import type { Clock } from '../../../ports/clock.ts';
import type {
  GuestDescription,
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { Closable, DiskHost, SourceImage } from '../../../ports/vmm/disk-host.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import {
  type PageRegion,
  pageRegionsOf,
  regionIndexAt,
} from '../../../protocols/migration/page-space.ts';
import { transferOptionsForDisk } from '../../../protocols/vmm/disks/copied-disks.ts';
import {
  OutgoingDisks,
  type OutgoingEffect,
  type OutgoingInput,
  type OutgoingTag,
} from '../../../protocols/vmm/disks/outgoing.ts';
import { markImagesOutdated } from '../../../protocols/vmm/disks/records.ts';
import { type Completion, type Outcome, succeeded } from '../../../util/errors.ts';
import { attempt, runSteps } from '../../../util/steps.ts';
import { StateMachineRunner } from '../machine-runner.ts';
import type { DiskSender } from './disk-sender.ts';
import { forAllDisks } from './fan-out.ts';
import { recordImagesInUse, writeRecords } from './image-changes.ts';
import { recordVacatedDevices } from './target-evidence.ts';

export interface OutgoingWithDisksDependencies {
  readonly memory: OutgoingMigration;
  readonly senders: readonly DiskSender[];
  readonly description: GuestDescription;
  readonly options: OutgoingOptions;
  /** Null if libvirt controls QEMU's switchover. */
  readonly process: QemuProcess | null;
  readonly clock: Clock;
  readonly host: DiskHost;
  readonly stopNbdServer: (done: Completion<void>) => void;
}

export class OutgoingWithDisks implements OutgoingMigration {
  readonly pages: OutgoingMigration['pages'];
  readonly writes: OutgoingMigration['writes'];
  readonly stream: OutgoingMigration['stream'];
  readonly returnPath: OutgoingMigration['returnPath'];
  readonly #dependencies: OutgoingWithDisksDependencies;
  /** On the direct path this includes memory modules, which the description leaves out. */
  readonly #totalMemoryBytes: number;
  readonly #regions: readonly PageRegion[];
  readonly #machine: OutgoingDisks;
  readonly #runner: StateMachineRunner<OutgoingTag, OutgoingInput, OutgoingEffect>;
  readonly #sourceImages = new Map<DiskSender, SourceImage>();
  readonly #abortCallbacks: Completion<void>[] = [];
  #onRoundReport: Completion<RoundReport> = () => {};
  #onFrozen: Completion<void> = () => {};
  #readySignalSender: Closable | null = null;
  #pendingImageRecordWrite: Closable | null = null;

  constructor(dependencies: OutgoingWithDisksDependencies) {
    const { memory, senders, description, options, process, clock } = dependencies;
    this.#dependencies = dependencies;
    this.pages = memory.pages;
    this.writes = memory.writes;
    this.stream = memory.stream;
    this.returnPath = memory.returnPath;
    this.#totalMemoryBytes = options.memoryBytes ?? description.memoryBytes;
    const disks = senders.map(({ disk }) => disk);
    this.#regions = pageRegionsOf({ ...description, memoryBytes: this.#totalMemoryBytes, disks });
    const isSurveyed = senders.some(({ offer }) => offer.isSurveyed);
    this.#machine = new OutgoingDisks(isSurveyed, process !== null);
    const perform = (effect: OutgoingEffect): void => this.#perform(effect);
    this.#runner = new StateMachineRunner({ machine: this.#machine, process, clock, perform });
    if (process !== null) this.#runner.listen();
  }

  round(done: Completion<RoundReport>): void {
    this.#onRoundReport = this.#withDiskPagesInReport(done);
    this.#runner.send({ type: 'round' });
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#dependencies.memory.throttle(percent, done);
  }

  progress(): TransferProgress {
    const { senders, memory } = this.#dependencies;
    const disks = senders.map(({ offer, reader }) => {
      return { file: offer.file, wireBytes: reader.counters().wireBytes };
    });
    // Memory is sent only after the first pass over the disks, so until then all of it remains.
    const unsentMemoryProgress = this.#machine.isFirstPassAcknowledged
      ? {}
      : { remainingBytes: this.#totalMemoryBytes };
    return senders.reduce(addDiskProgress, {
      ...memory.progress(),
      ...unsentMemoryProgress,
      disks,
    });
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    this.#onRoundReport = this.#withDiskPagesInReport(done);
    this.#runner.send({ type: 'stopAndCopy' });
  }

  freezeForSwitchover(done: Completion<void>): void {
    this.#onFrozen = done;
    this.#runner.send({ type: 'freezeForSwitchover' });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const { senders, memory, host, options } = this.#dependencies;
    const index = regionIndexAt(this.#regions, firstPage);
    const sender = senders[index - 1];
    if (sender === undefined) return memory.digests(firstPage, pageCount, done);
    const image =
      this.#sourceImages.get(sender) ?? host.openSourceImage(sender.disk, options.digestKey);
    this.#sourceImages.set(sender, image);
    image.digests(firstPage - (this.#regions[index]?.firstPage ?? 0), pageCount, done);
  }

  abort(done: Completion<void>): void {
    this.#abortCallbacks.push(done);
    this.#runner.send({ type: 'abort' });
  }

  destroySource(done: Completion<void>): void {
    this.#runner.send({ type: 'close' });
    const { memory, senders, host, clock } = this.#dependencies;
    const images = senders.map(({ disk }) => disk.file);
    // The devices come first, because a hook may deactivate them when QEMU ends.
    this.#closeImages(() =>
      runSteps(clock, recordVacatedDevices(host, images), () => memory.destroySource(done)),
    );
  }

  detach(): void {
    this.#runner.send({ type: 'close' });
    this.#closeImages(() => {});
    this.#dependencies.memory.detach();
  }

  #perform(effect: OutgoingEffect): void {
    const { memory, senders, host, options, description, stopNbdServer } = this.#dependencies;
    const answer = (outcome: Outcome<unknown>): void => {
      if ('tag' in effect) this.#runner.send({ type: 'answer', tag: effect.tag, outcome });
    };
    const disks = senders.map(({ disk }) => disk);
    const migration = {
      vm: description.name,
      migrationId: options.migrationId,
      epoch: options.epoch,
    };
    switch (effect.type) {
      case 'memory':
        return memory[effect.request](answer);
      case 'disks':
        return forAllDisks(senders, (sender, done) => sender.run(effect.task, done), answer);
      case 'sendReadySignal':
        return this.#sendReadySignal(answer);
      case 'recordDeparture':
        this.#pendingImageRecordWrite = writeRecords(
          host,
          ({ files }) => markImagesOutdated(disks, migration, files),
          answer,
        );
        return;
      case 'revokeDeparture': {
        const files = disks.map(({ file }) => file);
        return runSteps(
          this.#dependencies.clock,
          recordImagesInUse(host, migration.vm, files),
          answer,
        );
      }
      case 'cleanUp':
        return this.#closeImages(() => stopNbdServer(answer));
      case 'startDeduplication':
      case 'stopDeduplication':
        for (const { reader } of senders) reader[effect.type]();
        return;
      case 'closeTransfers':
        this.#runner.stopListeningToQemu();
        this.#readySignalSender?.close();
        // A mark must not appear after an abort has looked for marks to revoke.
        this.#pendingImageRecordWrite?.close();
        for (const sender of senders) sender.close();
        return;
      case 'report':
        return this.#onRoundReport(effect.outcome);
      case 'frozen':
        return this.#onFrozen(effect.outcome);
      case 'aborted':
        for (const done of this.#abortCallbacks.splice(0)) done(effect.outcome);
    }
  }

  #sendReadySignal(done: Completion<void>): void {
    const { host, options, senders } = this.#dependencies;
    const readySignal = attempt(() =>
      host.sendReadySignal(transferOptionsForDisk(options, senders.length), done),
    );
    if (readySignal.ok) this.#readySignalSender = readySignal.value;
    else done(readySignal);
  }

  /** Wraps `done` to add the disk pages sent from now on to the memory round's report. */
  #withDiskPagesInReport(done: Completion<RoundReport>): Completion<RoundReport> {
    const { senders, clock } = this.#dependencies;
    const sentPages = (): number => senders.reduce((sum, { reader }) => sum + reader.sentPages, 0);
    const startedUs = clock.nowUs();
    const sentPagesBeforeRound = sentPages();
    return (outcome) => {
      if (!outcome.ok) return done(outcome);
      const memory = outcome.value;
      const report = {
        ...memory,
        sentPages: memory.sentPages + sentPages() - sentPagesBeforeRound,
        remainingBytes: senders.reduce(
          (sum, disk) => sum + disk.remainingBytes,
          memory.remainingBytes,
        ),
        elapsedUs: Math.max(1, clock.nowUs() - startedUs),
      };
      done(succeeded(report));
    };
  }

  #closeImages(done: Completion<void>): void {
    const images = [...this.#sourceImages.values()];
    this.#sourceImages.clear();
    forAllDisks(images, (image, closed) => image.close(closed), done);
  }
}

function addDiskProgress(sum: TransferProgress, sender: DiskSender): TransferProgress {
  const disk = sender.reader.counters();
  return {
    ...sum,
    zeroPages: sum.zeroPages + disk.zeroPages,
    duplicatePages: sum.duplicatePages + disk.duplicatePages,
    deltaPages: sum.deltaPages + disk.deltaPages,
    compressedPages: sum.compressedPages + disk.compressedPages,
    rawPages: sum.rawPages + disk.rawPages,
    rawBytes: sum.rawBytes + disk.rawBytes,
    wireBytes: sum.wireBytes + disk.wireBytes,
    ackedBytes: sum.ackedBytes + disk.ackedBytes,
    remainingBytes: sum.remainingBytes + sender.remainingBytes,
  };
}
