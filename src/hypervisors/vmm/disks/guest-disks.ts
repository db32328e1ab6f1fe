/**
 * Manages the disks of one QEMU VM on this host: the records of which images are current, the NBD
 * server from which they are read, and their outgoing migration.
 */
import type { Clock } from '../../../ports/clock.ts';
import type {
  GuestDescription,
  OutgoingMigration,
  OutgoingOptions,
} from '../../../ports/hypervisor.ts';
import type { DiskHost, ProcessDisks } from '../../../ports/vmm/disk-host.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { SourceDisks } from '../../../ports/vmm/source-disks.ts';
import { transferOptionsForDisk } from '../../../protocols/vmm/disks/copied-disks.ts';
import {
  removeCopyLeftovers,
  startNbdServer,
  stopNbdServer,
} from '../../../protocols/vmm/disks/server.ts';
import type { Completion } from '../../../util/errors.ts';
import {
  attempt,
  call,
  runSteps,
  runStepsWithoutClock,
  type Steps,
  tryCall,
} from '../../../util/steps.ts';
import { outgoingDisksOf } from '../disk-parameters.ts';
import { runQmpSequence } from '../run-qmp-sequence.ts';
import { DiskSender } from './disk-sender.ts';
import { recordImagesInUse } from './image-changes.ts';
import { OutgoingWithDisks } from './outgoing.ts';

export interface GuestDisksDependencies {
  readonly monitor: Pick<QemuProcess, 'execute'>;
  /** Null if libvirt controls QEMU's switchover. */
  readonly process: QemuProcess | null;
  readonly clock: Clock;
  readonly host: DiskHost;
  readonly processDisks: ProcessDisks;
  readonly description: GuestDescription;
}

export class GuestDisks implements SourceDisks {
  readonly #dependencies: GuestDisksDependencies;

  constructor(dependencies: GuestDisksDependencies) {
    this.#dependencies = dependencies;
  }

  recordImagesAsCurrent(done: Completion<void>): void {
    const { host, processDisks, description } = this.#dependencies;
    const files = attempt(() => processDisks.openFiles());
    if (files.ok)
      runStepsWithoutClock(recordImagesInUse(host, description.name, files.value), done);
    else done(files);
  }

  /**
   * Starts QEMU's NBD server so that dwcp can read the disks. Fails while another program uses that
   * server.
   */
  startNbdServer(done: Completion<void>): void {
    const { monitor, processDisks } = this.#dependencies;
    runQmpSequence(
      monitor,
      startNbdServer(processDisks.socketPath, processDisks.hasNbdSocket()),
      done,
    );
  }

  probeNbdServer(done: Completion<void>): void {
    this.startNbdServer((started) => (started.ok ? this.stopNbdServer(done) : done(started)));
  }

  stopNbdServer(done: Completion<void>): void {
    runQmpSequence(
      this.#dependencies.monitor,
      stopNbdServer(this.#dependencies.processDisks.hasNbdSocket()),
      done,
    );
  }

  removeLeftovers(done: Completion<void>): void {
    runQmpSequence(
      this.#dependencies.monitor,
      removeCopyLeftovers(this.#dependencies.processDisks.hasNbdSocket()),
      done,
    );
  }

  openOutgoing(
    options: OutgoingOptions,
    openMemory: (done: Completion<OutgoingMigration>) => void,
    done: Completion<OutgoingMigration>,
  ): void {
    runSteps(this.#dependencies.clock, this.#open(options, openMemory), done);
  }

  *#open(
    options: OutgoingOptions,
    openMemory: (done: Completion<OutgoingMigration>) => void,
  ): Steps<OutgoingMigration> {
    const { monitor, clock, host, processDisks } = this.#dependencies;
    const disks = outgoingDisksOf(options);
    const stopServer = (done: Completion<void>): void => this.stopNbdServer(done);
    const senders: DiskSender[] = [];
    yield* call<void>((done) => host.records.prepare(this.#dependencies.description.name, done));
    yield* call<void>((done) => this.startNbdServer(done));
    try {
      for (const [index, outgoing] of disks.entries()) {
        const lane = transferOptionsForDisk(options, index);
        const reader = host.openReader(outgoing, lane, processDisks.socketPath);
        senders.push(new DiskSender({ ...outgoing, lane, reader, monitor, clock }));
      }
      const memory = yield* call(openMemory);
      return new OutgoingWithDisks({
        ...this.#dependencies,
        memory,
        senders,
        options,
        stopNbdServer: stopServer,
      });
    } catch (error) {
      for (const sender of senders) sender.close();
      yield* tryCall(stopServer);
      throw error;
    }
  }
}
