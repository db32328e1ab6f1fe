/**
 * Copies one disk to the destination: runs the `DiskCopy` state machine against the source QEMU and
 * the reader of the disk's blocks.
 */
import type { Clock } from '../../../ports/clock.ts';
import type { DiskReader, DiskTransferOptions } from '../../../ports/vmm/disk-host.ts';
import type { CopiedDisk, DiskOffer, OutgoingDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { BLOCK_BYTES } from '../../../protocols/vmm/disks/copied-disks.ts';
import {
  type CopyEffect,
  type CopyInput,
  type CopyTag,
  type CopyTask,
  DiskCopy,
} from '../../../protocols/vmm/disks/copy.ts';
import type { Completion } from '../../../util/errors.ts';
import { StateMachineRunner } from '../machine-runner.ts';

export interface DiskSenderDependencies extends OutgoingDisk {
  readonly monitor: Pick<QemuProcess, 'execute'>;
  readonly clock: Clock;
  readonly lane: DiskTransferOptions;
  readonly reader: DiskReader;
}

export class DiskSender {
  readonly disk: CopiedDisk;
  readonly offer: DiskOffer;
  readonly reader: DiskReader;
  readonly #machine: DiskCopy;
  readonly #runner: StateMachineRunner<CopyTag, CopyInput, CopyEffect>;
  #onTaskDone: Completion<void> = () => {};

  constructor({ disk, offer, reader, lane, monitor, clock }: DiskSenderDependencies) {
    this.disk = disk;
    this.offer = offer;
    this.reader = reader;
    this.#machine = new DiskCopy({
      disk,
      offer,
      epoch: lane.epoch,
    });
    const perform = (effect: CopyEffect): void => this.#perform(effect);
    this.#runner = new StateMachineRunner({
      machine: this.#machine,
      process: null,
      monitor,
      clock,
      perform,
    });
  }

  /** An estimate of the bytes still to be read or acknowledged. */
  get remainingBytes(): number {
    const unreadBytes = Math.max(0, this.#machine.estimatedPassBytes - this.reader.scannedBytes);
    return unreadBytes + this.reader.counters().pendingPages * BLOCK_BYTES;
  }

  /**
   * Starts a step of the disk copy, such as one pass over the dirty blocks. The previous step must
   * have finished.
   */
  run(task: CopyTask, done: Completion<void>): void {
    this.#onTaskDone = done;
    this.#runner.send({ type: 'begin', task });
  }

  /** Cancels the disk copy. It sends no command to QEMU, because QEMU may be frozen or gone. */
  close(): void {
    this.#runner.send({ type: 'close' });
    this.reader.close();
  }

  #perform(effect: CopyEffect): void {
    const answer: Completion<void> = (outcome) =>
      this.#runner.send({ type: 'answer', tag: 'copy', outcome });
    switch (effect.type) {
      case 'read':
        return this.reader.read(effect.exportName, effect.wanted, answer);
      case 'awaitWritten':
        return this.reader.awaitWritten(answer);
      case 'finish':
        return this.#onTaskDone(effect.outcome);
    }
  }
}
