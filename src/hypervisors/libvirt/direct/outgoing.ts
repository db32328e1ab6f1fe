/**
 * The source side of a domain's migration on the direct path. Sends the RAM in rounds, and leaves
 * the device state, the freeze and the outcome to the migration that drives libvirt.
 */

import type { Clock } from '../../../ports/clock.ts';
import type {
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import type { DomainQemu } from '../../../ports/libvirt/host.ts';
import type { DeviceStateCarrier, DomainRam } from '../../../ports/libvirt/memory.ts';
import type { Digests, RamRegion } from '../../../ports/memory.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../../../ports/vmm/carrier.ts';
import type { IgnoreSharedGuard } from '../../../ports/vmm/process.ts';
import type { ReturnPathSource } from '../../../ports/vmm/stream.ts';
import {
  DirectDomainSource,
  type DirectEffect,
  type DirectInput,
  type DirectRequestTag,
} from '../../../protocols/libvirt/direct/source.ts';
import type { Request } from '../../../protocols/vmm/source/requests.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { assert } from '../../../util/assert.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { PageRounds } from '../../pages/rounds.ts';
import { failIfRamTruncated } from '../../vmm/direct/lost-ram.ts';
import { StateMachineRunner } from '../../vmm/machine-runner.ts';
import { PendingRequests } from '../../vmm/pending-requests.ts';

export interface DirectPathDependencies {
  readonly ram: DomainRam;
  readonly clock: Clock;
  readonly process: DomainQemu;
}

/** Opens the migration that drives libvirt, with its stream on the carrier from `openCarrier`. */
export type DeviceStateMigrationOpener = (
  openCarrier: (options: CarrierOptions) => MigrationStreamCarrier,
  done: Completion<OutgoingMigration>,
) => void;

export class DirectDomainOutgoing implements OutgoingMigration {
  readonly pages: PageRounds;
  readonly #dependencies: DirectPathDependencies;
  readonly #options: OutgoingOptions;
  readonly #region: RamRegion;
  readonly #runner: StateMachineRunner<DirectRequestTag, DirectInput, DirectEffect>;
  readonly #pendingRequests = new PendingRequests();
  #deviceStateMigration: OutgoingMigration | null = null;
  #deviceStateCarrier: DeviceStateCarrier | null = null;
  #guard: IgnoreSharedGuard | undefined;
  #onDisksDrained: (() => void) | null = null;

  /** Throws if the RAM cannot be tracked. `open` must follow. */
  constructor(
    dependencies: DirectPathDependencies,
    options: OutgoingOptions,
    mustRecheckNestedVirt: boolean,
  ) {
    const { ram, clock, process } = dependencies;
    const { name, pid } = process.reference;
    const trackedRam = ram.trackWrites(pid);
    this.#dependencies = dependencies;
    this.#options = options;
    this.#region = trackedRam.region;
    this.pages = new PageRounds(
      {
        ...trackedRam,
        guestName: name,
        host: ram.host,
        isDestinationRamZeroed: options.endpoint.isEmpty === true,
        disks: {
          mayUseDirectIo: trackedRam.mayUseDirectIo,
          drain: (done) => this.#drainDisks(done),
        },
      },
      {
        ...options,
        transferId: pagesTransferId(options.transferId),
        onFailure: (error) => this.#runner.send({ type: 'pagesFailed', error }),
      },
    );
    const machine = new DirectDomainSource(name, mustRecheckNestedVirt, options);
    const perform = (effect: DirectEffect): void => this.#perform(effect);
    this.#runner = new StateMachineRunner({ machine, process, clock, perform });
  }

  open(openDeviceMigration: DeviceStateMigrationOpener, done: Completion<OutgoingMigration>): void {
    const openCarrier = (options: CarrierOptions): MigrationStreamCarrier => {
      this.#deviceStateCarrier = this.#dependencies.ram.openDeviceStateCarrier(options, () => {
        this.#runner.send({ type: 'paused' });
        this.#onDisksDrained?.();
      });
      return this.#deviceStateCarrier;
    };
    openDeviceMigration(openCarrier, (outcome) => {
      if (outcome.ok) {
        this.#deviceStateMigration = outcome.value;
        this.#guard = this.#dependencies.process.guardIgnoreShared?.();
      } else this.#close();
      done(outcome.ok ? succeeded(this) : outcome);
    });
  }

  get #openedDeviceStateMigration(): OutgoingMigration {
    assert(this.#deviceStateMigration !== null, 'the migration is open');
    return this.#deviceStateMigration;
  }

  get writes(): OutgoingMigration['writes'] {
    return this.pages.writes;
  }

  round(done: Completion<RoundReport>): void {
    this.pages.round(this.#failIfRamTruncated(done));
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#request({ type: 'throttle', percent }, done);
  }

  progress(): TransferProgress {
    const pages = this.pages.progress();
    return {
      ...pages,
      wireBytes: pages.wireBytes + (this.#deviceStateCarrier?.counters().wireBytes ?? 0),
    };
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    this.pages.notePauseRequested();
    this.#request({ type: 'stopAndCopy' }, done);
  }

  freezeForSwitchover(done: Completion<void>): void {
    this.#openedDeviceStateMigration.freezeForSwitchover(done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    this.pages.digests(firstPage, pageCount, done);
  }

  get returnPath(): ReturnPathSource | undefined {
    return this.#openedDeviceStateMigration.returnPath;
  }

  abort(done: Completion<void>): void {
    this.#close();
    this.#openedDeviceStateMigration.abort((outcome) => {
      this.#guard?.dismiss();
      done(outcome);
    });
  }

  destroySource(done: Completion<void>): void {
    this.#guard?.dismiss();
    this.#runner.send({ type: 'close' });
    this.pages.closeAndKill(
      (killed) => this.#openedDeviceStateMigration.destroySource(killed),
      (outcome) => {
        this.#close();
        done(outcome);
      },
    );
  }

  detach(): void {
    this.#close();
    this.#openedDeviceStateMigration.detach();
    this.#guard?.trigger();
  }

  #request<T>(input: DirectInput & { readonly type: Request }, done: Completion<T>): void {
    this.#pendingRequests.add(input.type, done);
    if (this.pages.isClosed) this.#close();
    else this.#runner.send(input);
  }

  #close(): void {
    this.#runner.send({ type: 'close' });
    this.pages.close();
    this.#pendingRequests.cancel(
      this.#dependencies.process.reference.name,
      this.#dependencies.ram.host,
    );
  }

  #perform(effect: DirectEffect): void {
    const answer = (tag: DirectRequestTag): Completion<unknown> => {
      return (outcome) => this.#runner.send({ type: 'answer', tag, outcome });
    };
    switch (effect.type) {
      case 'perform':
        return this.#openedDeviceStateMigration.stopAndCopy(answer('perform'));
      case 'round':
        return this.round(answer(effect.tag));
      case 'notPausedYet':
        return this.pages.noteNotPausedYet();
      case 'lastRound':
        return this.pages.sendLastRound(this.#failIfRamTruncated(answer('lastRound')));
      case 'releaseDevices':
        return this.#deviceStateCarrier?.release();
      case 'throttle':
        return this.#dependencies.process.throttle(effect, answer(effect.tag));
      case 'liftThrottle':
        return this.#dependencies.process.liftThrottle();
      case 'fail':
        return this.#options.onFailure(effect.error);
      case 'done':
        return this.#pendingRequests.take(effect.request)?.(effect.outcome);
    }
  }

  /**
   * Waits for in-flight disk I/O: QEMU drains all disks for a transaction, even an empty one. The
   * pause drains them too, and QEMU may then answer nothing until its device state is released.
   */
  #drainDisks(done: Completion<void>): void {
    let isAnswered = false;
    const completeOnce: Completion<unknown> = (outcome) => {
      if (isAnswered) return;
      isAnswered = true;
      done(outcome.ok ? succeeded(undefined) : outcome);
    };
    this.#onDisksDrained = () => completeOnce(succeeded(undefined));
    this.#dependencies.process.execute('transaction', { actions: [] }, completeOnce);
  }

  #failIfRamTruncated(done: Completion<RoundReport>): Completion<RoundReport> {
    return failIfRamTruncated(this.#region, this.#dependencies.process.reference.name, done);
  }
}
