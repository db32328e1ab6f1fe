/**
 * The `QemuProcess` port for the QEMU model. An instance does not survive a restart of its agent.
 */

import type { GuestReference } from '../../../src/ports/hypervisor.ts';
import type { HandoverStorageControl } from '../../../src/ports/storage-handover.ts';
import type {
  PauseCause,
  QemuProcess,
  QmpArguments,
  QmpEvent,
  Throttle,
} from '../../../src/ports/vmm/process.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { simProcessStorage } from '../disk/handover.ts';
import { storageOf } from '../disk/storage.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimQemu } from './qemu.ts';
import { QmpConnection } from './qmp-connection.ts';
import { runRecordsOf } from './run-directory.ts';

/** The delay between the QMP socket closing and the process's exit becoming visible. */
const EXIT_SEEN_US = [50, 30_000] as const;

export class SimQemuProcess implements QemuProcess {
  readonly reference: GuestReference;
  readonly qemu: SimQemu;
  readonly storage: HandoverStorageControl;
  hasDeliveredAllEvents = false;
  readonly #guests: HostGuests;
  readonly #eventListeners = new Set<(event: QmpEvent) => void>();
  readonly #exitListeners = new Set<(error: DwcpError) => void>();
  /** Null until the first command. Without a connection only `exitError` notices an exit. */
  #connection: QmpConnection | null = null;
  #isDetached = false;
  #hasExited = false;

  constructor(guests: HostGuests, qemu: SimQemu) {
    this.#guests = guests;
    this.qemu = qemu;
    this.storage = simProcessStorage(guests, () => qemu);
    this.reference = qemu.reference;
  }

  execute(command: string, args: QmpArguments, done: Completion<unknown>): void {
    if (this.#isDetached) {
      const what = `this agent no longer manages "${this.reference.name}"`;
      return this.#guests.answer(done, () => failed(new DwcpError('ERR_DWCP_CLOSED', what)));
    }
    this.#connection ??= this.#connect();
    this.#connection.execute(command, args, done);
  }

  onEvent(listener: (event: QmpEvent) => void): () => void {
    this.#eventListeners.add(listener);
    return () => this.#eventListeners.delete(listener);
  }

  onExit(listener: (error: DwcpError) => void): () => void {
    this.#exitListeners.add(listener);
    return () => this.#exitListeners.delete(listener);
  }

  exitError(): DwcpError | null {
    const { isAlive, vm, pid, output } = this.qemu;
    if (isAlive) return null;
    const what = `QEMU of "${vm}" (pid ${pid}) is gone${output === '' ? '' : `: ${output}`}`;
    const error = new DwcpError('ERR_DWCP_GUEST_FAILED', what);
    if (!this.#hasExited && !this.#isDetached) {
      this.#hasExited = true;
      for (const listener of [...this.#exitListeners]) listener(error);
    }
    return error;
  }

  isFrozen(): boolean {
    return this.qemu.isAlive && this.qemu.isFrozen;
  }

  freeze(done: Completion<void>): void {
    this.#guests.freeze(this.qemu, done);
  }

  thaw(): void {
    this.qemu.thaw();
  }

  throttle({ percent }: Throttle, done: Completion<void>): void {
    const isRefused = this.#guests.host.world.buggify('the vCPUs cannot be traced');
    if (!isRefused) this.qemu.threadThrottle.set(percent);
    const refusal = failed<void>(new DwcpError('ERR_DWCP_UNSUPPORTED', 'cannot throttle the VM'));
    this.#guests.answer(done, () => (isRefused ? refusal : succeeded(undefined)));
  }

  liftThrottle(): void {
    this.qemu.threadThrottle.lift();
  }

  kill(done: Completion<void>): void {
    storageOf(this.qemu.simHost).records.removeBelow(runRecordsOf(this.qemu).directory);
    this.#guests.kill(this.qemu, done);
  }

  detach(): void {
    this.#isDetached = true;
    this.#connection?.close();
    this.#connection = null;
  }

  logTail(): string {
    return this.qemu.output;
  }

  pauseCause(): PauseCause {
    return runRecordsOf(this.qemu).pauseCause();
  }

  recordPauseCause(cause: PauseCause): void {
    runRecordsOf(this.qemu).recordPauseCause(cause);
  }

  #connect(): QmpConnection {
    return new QmpConnection(this.#guests, this.qemu, {
      onEvent: (event) => {
        for (const listener of [...this.#eventListeners]) listener(event);
      },
      onLost: (wasOpen) => {
        this.#connection = null;
        this.hasDeliveredAllEvents ||= wasOpen;
        if (wasOpen) this.#guests.later(EXIT_SEEN_US, () => this.exitError());
      },
    });
  }
}
