/** The simulated twin of `LeavingQemu`, under the shipped source of the direct road. */
import type { LeavingQemu } from '../../../src/hypervisors/qemu/direct/shared-ram.ts';
import type { TransferName } from '../../../src/ports/transport.ts';
import { type Completion, DwcpError } from '../../../src/util/errors.ts';
import { SimRegion } from '../memory.ts';
import { simPageHost } from '../page-host.ts';
import type { QemuGuestModel } from '../qemu-guest.ts';
import { trackWrites } from '../write-tracker.ts';
import type { SimRamFile } from './ram-file.ts';

export class SimLeavingQemu implements LeavingQemu {
  readonly memory: LeavingQemu['memory'];
  readonly devicesPath: string;
  /** No simulated operator pauses a guest. */
  readonly isHeld = false;
  readonly #guest: QemuGuestModel;
  readonly #wasRunning: boolean;
  #listener: ((error: DwcpError | null) => void) | null = null;

  constructor(guest: QemuGuestModel, wasRunning: boolean, name: TransferName, ram: SimRamFile) {
    const { guests, process } = guest;
    this.#guest = guest;
    this.#wasRunning = wasRunning;
    this.devicesPath = `${guest.reference.socketPath}-out-${name.transferId}`;
    this.memory = {
      guestName: process.vm,
      host: simPageHost(guests, process),
      region: new SimRegion(ram, () => process.catchUp()),
      tracker: trackWrites(process),
      settle: (done) => this.settle(done),
      holes: () => ram.holes(),
    };
  }

  settle(done: Completion<void>): void {
    this.#command(done, () => this.#guest.process.ram?.drain());
  }

  listen(listener: (error: DwcpError | null) => void): void {
    this.#listener = listener;
    this.#guest.onEvent((event) => {
      if (event.name !== 'MIGRATION') return;
      if (event.status === 'pre-switchover') return listener(null);
      if (event.status !== 'failed' && event.status !== 'cancelled') return;
      listener(new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU's migration ${event.status}`));
    });
  }

  /** No simulated operator plugs a device in, so the check only takes time. */
  checkUnchanged(done: Completion<void>): void {
    this.#command(done, () => {});
  }

  stop(): void {
    const asked: Completion<void> = (outcome) => {
      if (!outcome.ok) this.#listener?.(outcome.error);
    };
    this.#command(asked, () => this.#guest.process.migrate(this.devicesPath));
  }

  sendDevices(done: Completion<void>): void {
    this.#command(done, () => this.#guest.process.sendDevices());
  }

  freeze(done: Completion<void>): void {
    this.#guest.freeze(done);
  }

  giveBack(done: Completion<void>): void {
    this.#guest.giveBack(this.#wasRunning, done);
  }

  kill(done: Completion<void>): void {
    this.#guest.kill(done);
  }

  close(): void {
    this.#listener = null;
    this.#guest.onEvent(() => {});
  }

  /** A real monitor keeps the order of commands, so no command of a move takes effect behind the move's abort. */
  #command(done: Completion<void>, work: () => void): void {
    this.#guest.command(done, () => {
      if (this.#listener !== null) work();
    });
  }
}
