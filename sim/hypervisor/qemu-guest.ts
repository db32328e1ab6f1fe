/** A simulated QEMU as its agent sees it: by a monitor that may stay silent. */

import type {
  Guest,
  GuestDescription,
  GuestReference,
  GuestState,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
  WorkloadReport,
} from '../../src/ports/hypervisor.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { DiskOutgoing } from './disk/outgoing.ts';
import { gone, type HostGuests } from './host-guests.ts';
import { PAGE_BYTES } from './memory.ts';
import { QemuOutgoing } from './qemu-outgoing.ts';
import type { QemuEvent, QemuProcess } from './qemu-process.ts';

const OWN_SWITCH_LIMIT_US = 5_000;
const EVENT_US: readonly [number, number] = [20, 2_000];
/** A monitor that does not answer for so long is given up. */
const SILENT_US = 10_000_000;

export class QemuGuestModel implements Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  readonly process: QemuProcess;
  readonly guests: HostGuests;
  #isKilled = false;
  #isDetached = false;
  #onEvent: (event: QemuEvent) => void = () => {};

  constructor(guests: HostGuests, process: QemuProcess) {
    this.guests = guests;
    this.process = process;
    this.reference = process.reference;
    const sizeBytes = (process.block.images[0]?.pageCount ?? 0) * PAGE_BYTES;
    const disks = [{ name: 'vda', format: 'raw', sizeBytes, usedBytes: sizeBytes }];
    this.description = {
      kind: 'qemu',
      name: process.vm,
      pageBytes: PAGE_BYTES,
      memoryBytes: process.memory.pageCount * PAGE_BYTES,
      machine: { type: 'simulated' },
      launch: { args: [], sharedDisks: [], ...(process.ram === null ? {} : { memory: 'direct' }) },
      ...(sizeBytes === 0 ? {} : { disks }),
    };
    process.onEvent((event) => guests.later(EVENT_US, () => this.#onEvent(event)));
  }

  onExit(listener: (error: DwcpError | null) => void): void {
    const exited = (): void => {
      if (this.#isDetached && !this.#isKilled) return;
      listener(this.#isKilled ? null : gone(this.process.vm));
    };
    this.process.whenExited(() => this.guests.later([50, 30_000], exited));
  }

  onEvent(listener: (event: QemuEvent) => void): void {
    this.#onEvent = listener;
  }

  /** A command of the monitor, answered after a time; never while the process is frozen. */
  command<T>(done: Completion<T>, work: () => T): void {
    const { clock } = this.guests.host;
    let isOver = false;
    const finish: Completion<T> = (outcome) => {
      if (isOver) return;
      isOver = true;
      timer.cancel();
      done(outcome);
    };
    const timer = clock.setTimer(clock.nowUs() + SILENT_US, () => {
      finish(failed(new DwcpError('ERR_DWCP_TIMEOUT', `"${this.process.vm}" does not answer`)));
    });
    this.guests.later([30, 3_000], () => {
      if (!this.process.isAlive) return finish(failed(gone(this.process.vm)));
      this.process.ask(() => {
        if (isOver) return;
        const value = work();
        this.guests.answer(finish, () => succeeded(value));
      });
    });
  }

  state(done: Completion<GuestState>): void {
    if (!this.process.isAlive) return this.guests.answer(done, () => failed(gone(this.process.vm)));
    if (this.process.isFrozen) return this.guests.answer(done, () => succeeded('fenced'));
    this.command<GuestState>(done, () => (this.process.runs ? 'running' : 'paused'));
  }

  workload(done: Completion<WorkloadReport | null>): void {
    this.guests.answer(done, () => succeeded(null));
  }

  preflight({ verify }: PreflightOptions, done: Completion<void>): void {
    const message = 'the memory of a QEMU changes as soon as it runs at the destination';
    this.guests.answer(done, () =>
      verify === 'after' && this.process.ram === null
        ? failed(new DwcpError('ERR_DWCP_UNSUPPORTED', message))
        : succeeded(undefined),
    );
  }

  freeze(done: Completion<void>): void {
    const { process, guests } = this;
    this.command<boolean>(
      (outcome) => {
        if (!outcome.ok) return done(outcome);
        if (outcome.value) return done(failed(this.stillRuns()));
        guests.freeze(process, done);
      },
      () => process.runs,
    );
  }

  stillRuns(): DwcpError {
    const message = `"${this.process.vm}" still runs after it was stopped`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', message);
  }

  unfence(done: Completion<void>): void {
    this.giveBack(true, done);
  }

  /** QEMU refuses to run a guest while a migration of it is under way. */
  giveBack(andRun: boolean, done: Completion<void>): void {
    this.process.thaw();
    this.command<void>(
      (outcome) => {
        if (!outcome.ok || !andRun) return done(outcome);
        this.command(done, () => this.process.cont());
      },
      () => this.process.cancel(),
    );
  }

  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void {
    const { process } = this;
    this.command<boolean>(
      (outcome) => {
        if (!outcome.ok) return done(outcome);
        try {
          done(succeeded(this.#outgoing(outcome.value, options)));
        } catch (error) {
          if (!(error instanceof DwcpError)) throw error;
          done(failed(error));
        }
      },
      () => {
        process.downtimeLimitUs = OWN_SWITCH_LIMIT_US;
        return process.runs;
      },
    );
  }

  #outgoing(wasRunning: boolean, options: OutgoingOptions): OutgoingMigration {
    const { block } = this.process;
    const [disk] = block.images;
    if (disk !== undefined) return new DiskOutgoing(this, wasRunning, options, disk);
    return new QemuOutgoing(this, wasRunning, options);
  }

  kill(done: Completion<void>): void {
    this.#isKilled = true;
    this.guests.kill(this.process, done);
  }

  detach(): void {
    this.#isDetached = true;
  }
}
