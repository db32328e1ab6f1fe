/**
 * The source side of a migration in which dwcp copies QEMU's shared RAM itself. Connects the
 * `DirectSource` state machine to the pre-copy rounds and to QEMU's stream of device state.
 */

import type {
  OutgoingMigration,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { MigrationStreamCarrier } from '../../../ports/vmm/carrier.ts';
import type { IgnoreSharedGuard } from '../../../ports/vmm/process.ts';
import type { TrackedRam } from '../../../ports/vmm/ram.ts';
import type { ReturnPathSource } from '../../../ports/vmm/stream.ts';
import {
  type DirectEffect,
  type DirectInput,
  type DirectOptions,
  DirectSource,
  type DirectTag,
} from '../../../protocols/qemu/source/direct.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { type Completion, type DwcpError, succeeded } from '../../../util/errors.ts';
import type { GuestDisks } from '../../pages/disk-drains.ts';
import { PageRounds } from '../../pages/rounds.ts';
import { failIfRamTruncated } from '../../vmm/direct/lost-ram.ts';
import { type SourceDependencies, SourceRunner } from './runner.ts';

export class DirectOutgoing implements OutgoingMigration {
  readonly pages: PageRounds;
  readonly returnPath: ReturnPathSource = this;
  readonly #dependencies: SourceDependencies;
  readonly #ram: TrackedRam;
  readonly #guard: IgnoreSharedGuard | undefined;
  readonly #deviceStateCarrier: MigrationStreamCarrier;
  readonly #runner: SourceRunner<DirectTag, DirectInput, DirectEffect>;

  /**
   * Takes ownership of `ram`, and closes it even if the constructor throws.
   * `isDestinationRamZeroed` says that the destination's memory is all zeros, so pages that the VM
   * never touched are not sent.
   */
  constructor(
    dependencies: SourceDependencies & Pick<DirectOptions, 'mayRunNestedGuest' | 'limits'>,
    ram: TrackedRam,
    isDestinationRamZeroed: boolean,
  ) {
    const { vm, options, socketPath, isPausedByOperator, hasDisks, mayRunNestedGuest } =
      dependencies;
    const { transferId, epoch, digestKey, link, profile } = options;
    const { host } = vm.memory;
    const guestName = vm.description.name;
    this.#dependencies = dependencies;
    this.#ram = ram;
    const onFailure = (error: DwcpError): void =>
      this.#runner.send({ type: 'carrierFailed', error });
    const transfer = { link, epoch, profile, onFailure };
    const disks: GuestDisks = {
      mayUseDirectIo: ram.mayUseDirectIo,
      drain: (done) => this.#drainDisks(done),
    };
    this.pages = new PageRounds(
      { ...ram, guestName, host, isDestinationRamZeroed, disks },
      { ...transfer, digestKey, transferId: pagesTransferId(transferId) },
    );
    try {
      this.#deviceStateCarrier = vm.memory.openByteCarrier({
        ...transfer,
        transferId,
        listenPath: socketPath,
        rescan: ram.rescan,
        onWritten: () => {},
      });
    } catch (error) {
      this.pages.close();
      throw error;
    }
    const machine = new DirectSource(guestName, isPausedByOperator, {
      limits: dependencies.limits,
      socketPath,
      copiesDisks: hasDisks,
      mayRunNestedGuest,
    });
    this.#runner = new SourceRunner(dependencies, machine, (effect) => this.#perform(effect));
    this.#guard = vm.process.guardIgnoreShared?.();
  }

  get writes(): OutgoingMigration['writes'] {
    return this.pages.writes;
  }

  round(done: Completion<RoundReport>): void {
    this.pages.round(this.#failIfRamTruncated(done));
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#runner.request({ type: 'throttle', percent }, done);
  }

  progress(): TransferProgress {
    const pages = this.pages.progress();
    return { ...pages, wireBytes: pages.wireBytes + this.#deviceStateCarrier.counters().wireBytes };
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    this.#dependencies.stopDeduplication();
    this.pages.notePauseRequested();
    this.#runner.request({ type: 'stopAndCopy' }, done);
  }

  /**
   * Freezes the QEMU process for switchover. The device state must already be at the destination,
   * because a frozen QEMU cannot send it.
   */
  freezeForSwitchover(done: Completion<void>): void {
    this.#runner.freezeForSwitchover(done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.pages.digests(firstPage, pageCount, done);
  }

  abort(done: Completion<void>): void {
    this.#close();
    this.#dependencies.vm.reclaim((outcome) => {
      this.#guard?.dismiss();
      done(outcome);
    });
  }

  destroySource(done: Completion<void>): void {
    this.#guard?.dismiss();
    this.pages.closeAndKill((killed) => {
      this.#close();
      this.#dependencies.vm.kill(killed);
    }, done);
  }

  detach(): void {
    this.#close();
    this.#guard?.trigger();
  }

  #close(): void {
    if (this.#runner.isClosed) return;
    this.#runner.close();
    this.pages.close();
    this.#deviceStateCarrier.close();
  }

  writeReturn(bytes: Uint8Array): void {
    if (!this.#runner.isClosed) this.#deviceStateCarrier.writeReturn(bytes);
  }

  #perform(effect: DirectEffect): void {
    const { process } = this.#dependencies.vm;
    switch (effect.type) {
      case 'round':
        return this.round(this.#runner.answer(effect.tag));
      case 'notPausedYet':
        return this.pages.noteNotPausedYet();
      case 'lastRound':
        return this.pages.sendLastRound(this.#failIfRamTruncated(this.#runner.answer(effect.tag)));
      case 'checkRamLeftOut':
        return this.#ram.checkSharedRamExcluded(this.#runner.answer(effect.tag));
      case 'throttle':
        return process.throttle(effect, this.#runner.answer(effect.tag));
      case 'liftThrottle':
        return process.liftThrottle();
    }
  }

  /** Waits for in-flight disk I/O: QEMU drains all disks for a transaction, even an empty one. */
  #drainDisks(done: Completion<void>): void {
    this.#dependencies.vm.process.execute('transaction', { actions: [] }, (outcome) =>
      done(outcome.ok ? succeeded(undefined) : outcome),
    );
  }

  #failIfRamTruncated(done: Completion<RoundReport>): Completion<RoundReport> {
    return failIfRamTruncated(this.#ram.region, this.#dependencies.vm.description.name, done);
  }
}
