/**
 * The source side of a migration through QEMU's migration stream. Connects the `StreamSource` state
 * machine to a `MigrationStreamCarrier`, which transports the stream to the destination.
 */

import type {
  OutgoingMigration,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { MigrationStreamCarrier } from '../../../ports/vmm/carrier.ts';
import type { RamDigestsWithCoverage } from '../../../ports/vmm/ram.ts';
import type {
  PostcopySource,
  ReturnPathSource,
  StreamedMemory,
} from '../../../ports/vmm/stream.ts';
import { StartOverError } from '../../../protocols/migration/errors.ts';
import {
  type StreamInput,
  StreamSource,
  type StreamTag,
} from '../../../protocols/qemu/source/stream.ts';
import { isStartOverMessage } from '../../../protocols/vmm/return-path.ts';
import type { DataPath, StreamRoute } from '../../../protocols/vmm/source/data-path.ts';
import { streamProgress } from '../../../protocols/vmm/source/stream-progress.ts';
import type { StreamTransportEffect } from '../../../protocols/vmm/source/stream-rounds.ts';
import type { ThrottleEffect } from '../../../protocols/vmm/source/throttle.ts';
import type { Completion, DwcpError } from '../../../util/errors.ts';
import { POSTCOPY_UNACKED_WINDOW_BYTES } from '../../vmm/carrier.ts';
import { mayMissWrites, withMissedWritesInReport } from '../../vmm/missed-writes.ts';
import { type SourceDependencies, SourceRunner } from './runner.ts';

export class StreamOutgoing implements OutgoingMigration {
  readonly stream: StreamedMemory;
  readonly writes: OutgoingMigration['writes'];
  readonly returnPath: ReturnPathSource = this;
  readonly postcopy: PostcopySource = this;
  readonly mayMissWrites: boolean;
  readonly #dependencies: SourceDependencies;
  readonly #digests: RamDigestsWithCoverage;
  readonly #streamCarrier: MigrationStreamCarrier;
  readonly #machine: StreamSource;
  readonly #runner: SourceRunner<StreamTag, StreamInput, StreamTransportEffect | ThrottleEffect>;

  constructor(
    dependencies: SourceDependencies,
    { memory, route }: DataPath,
    digests: RamDigestsWithCoverage,
  ) {
    const { vm, socketPath, isPausedByOperator, waitsForPause } = dependencies;
    const uncompared = digests.coverageWarning;
    this.stream = { reason: memory.reason, comparesBefore: route !== 'pages', uncompared };
    this.mayMissWrites = mayMissWrites(digests);
    this.#dependencies = dependencies;
    this.#digests = digests;
    this.#streamCarrier = this.#openCarrier(route);
    this.writes = this.#streamCarrier.writes;
    const stateMachineOptions = { socketPath, route, waitsForPause };
    this.#machine = new StreamSource(vm.description.name, isPausedByOperator, stateMachineOptions);
    this.#runner = new SourceRunner(dependencies, this.#machine, (effect) => this.#perform(effect));
    this.#runner.send({ type: 'opened' });
  }

  round(done: Completion<RoundReport>): void {
    this.#runner.request({ type: 'round', nowUs: this.#dependencies.vm.clock.nowUs() }, done);
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#runner.request({ type: 'throttle', percent }, done);
  }

  progress(): TransferProgress {
    const { pageBytes } = this.#dependencies.vm.description;
    return streamProgress(this.#machine.info, this.#streamCarrier.counters(), pageBytes);
  }

  /**
   * Pauses the VM, after which QEMU sends the remaining pages by itself. Completion does not mean
   * that they have arrived: the destination confirms that with its `loaded` message.
   */
  stopAndCopy(done: Completion<RoundReport>): void {
    this.#dependencies.stopDeduplication();
    this.#runner.request(
      { type: 'stopAndCopy', nowUs: this.#dependencies.vm.clock.nowUs() },
      withMissedWritesInReport(this.#streamCarrier, this.#digests, done),
    );
  }

  freezeForSwitchover(done: Completion<void>): void {
    this.#runner.freezeForSwitchover(done);
  }

  stopForPostcopy(done: Completion<void>): void {
    this.#runner.request({ type: 'stopForPostcopy' }, done);
  }

  sendRemainingPages(done: Completion<void>): void {
    this.#runner.request({ type: 'postcopy' }, done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.#digests.read(firstPage, pageCount, done);
  }

  abort(done: Completion<void>): void {
    this.detach();
    this.#dependencies.vm.reclaim(done);
  }

  destroySource(done: Completion<void>): void {
    this.detach();
    this.#dependencies.vm.kill(done);
  }

  detach(): void {
    if (this.#runner.isClosed) return;
    this.#runner.close();
    this.#streamCarrier.close();
    this.#digests.close();
  }

  writeReturn(bytes: Uint8Array): void {
    if (this.#runner.isClosed) return;
    if (!isStartOverMessage(bytes)) return this.#streamCarrier.writeReturn(bytes);
    const error = new StartOverError('the destination QEMU died', 'ERR_DWCP_GUEST_FAILED');
    this.#runner.send({ type: 'carrierFailed', error });
  }

  #openCarrier(route: StreamRoute): MigrationStreamCarrier {
    const { vm, options, socketPath: listenPath } = this.#dependencies;
    const { link, transferId, epoch, profile, onWritten } = options;
    const onFailure = (error: DwcpError): void =>
      this.#runner.send({ type: 'carrierFailed', error });
    const carrierOptions = { link, transferId, epoch, profile, listenPath, onWritten, onFailure };
    const { rescan } = this.#digests;
    if (route === 'pages') {
      const { digestKey } = options;
      const ramBlocks = this.#dependencies.options.launch.memoryBlocks;
      return vm.memory.openPageCarrier({ ...carrierOptions, ramBlocks, rescan }, digestKey);
    }
    const window = options.mayPostcopy ? { windowBytes: POSTCOPY_UNACKED_WINDOW_BYTES } : {};
    return vm.memory.openByteCarrier({ ...carrierOptions, ...window, rescan });
  }

  #perform(effect: StreamTransportEffect | ThrottleEffect): void {
    const carrier = this.#streamCarrier;
    const { process } = this.#dependencies.vm;
    switch (effect.type) {
      case 'throttle':
        return process.throttle(effect, this.#runner.answer(effect.tag));
      case 'liftThrottle':
        return process.liftThrottle();
      case 'readToEnd':
        return carrier.readToEnd();
      case 'drain':
        return carrier.drain(() => this.#runner.send({ type: 'drained' }));
      case 'measure': {
        const { waitingBytes } = carrier.counters();
        const nowUs = this.#dependencies.vm.clock.nowUs();
        return this.#runner.send({
          type: 'measured',
          measurement: { nowUs, undeliveredBytes: waitingBytes },
        });
      }
    }
  }
}
