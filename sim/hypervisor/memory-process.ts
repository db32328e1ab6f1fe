/** Simulates `MemoryProcess` for the product's memory guest. Every answer has a random delay. */
import type { GuestReference, WorkloadReport } from '../../src/ports/hypervisor.ts';
import type { DirtyTracker } from '../../src/ports/memory.ts';
import type { MemoryProcess, PageOperations } from '../../src/ports/memory-process.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { GuestProcess } from './guest-process.ts';
import { type HostGuests, processGoneError, requireAlive } from './host-guests.ts';
import { SimRegion } from './memory.ts';
import { simPageHost } from './page-host.ts';
import { trackWrites } from './write-tracker.ts';

/** The guest goes on writing until a pause reaches it. */
const COMMAND_US = [30, 2_000] as const;
const FROZEN_POLL_US = [100_000, 200_000] as const;
const REPLY_TIMEOUT_US = 5_000_000;
const EXIT_US = [50, 3_000] as const;

export class SimMemoryProcess implements MemoryProcess {
  readonly reference: GuestReference;
  readonly sizeBytes: number;
  readonly architecture = 'simulated';
  readonly host: PageOperations;
  readonly #guests: HostGuests;
  readonly #process: GuestProcess;
  /** Commands on the control socket, oldest first. */
  readonly #commands: (() => void)[] = [];
  #isConnected = true;

  constructor(guests: HostGuests, process: GuestProcess) {
    this.#guests = guests;
    this.#process = process;
    this.reference = process.reference;
    this.sizeBytes = process.memory.pageCount * PAGE_BYTES;
    this.host = simPageHost(guests, () => process);
  }

  isRunning(done: Completion<boolean>): void {
    this.#ask(done, () => this.#process.runs);
  }

  report(done: Completion<WorkloadReport>): void {
    this.#ask(done, () => {
      this.#process.catchUp();
      const unmeasured = { longestGapMs: 0, dirtyBytesPerSec: 0, askedDirtyBytesPerSec: 0 };
      return { operations: this.#process.counter, invariantHeld: true, ...unmeasured };
    });
  }

  command(command: 'pause' | 'resume', done: Completion<void>): void {
    this.#ask(done, () => this.#process.setRunning(command === 'resume'));
  }

  isFrozen(): boolean {
    return this.#process.isAlive && this.#process.isFrozen;
  }

  freeze(done: Completion<void>): void {
    this.#guests.freeze(this.#process, done);
  }

  thaw(): void {
    this.#process.thaw();
  }

  kill(done: Completion<void>): void {
    this.#guests.kill(this.#process, done);
  }

  map(): SimRegion {
    const process = requireAlive(this.#process);
    return new SimRegion(process.memory, () => process.catchUp());
  }

  trackWrites(): DirtyTracker {
    return trackWrites(this.#guests, this.#process);
  }

  onProcessExit(listener: () => void): void {
    const tell = (): void => {
      if (this.#isConnected) listener();
    };
    this.#process.whenExited(() => this.#guests.later(EXIT_US, tell));
  }

  disconnect(): void {
    this.#isConnected = false;
  }

  #ask<T>(done: Completion<T>, work: () => T): void {
    const { world } = this.#guests.host;
    const isSent = this.#isConnected;
    const timeoutAtUs = world.nowUs + REPLY_TIMEOUT_US;
    let isAnswered = false;
    const answer: Completion<T> = (outcome) => {
      if (isAnswered) return;
      isAnswered = true;
      done(outcome);
    };
    this.#commands.push(() => {
      answer(
        isSent && this.#process.isAlive
          ? succeeded(work())
          : failed(processGoneError(this.#process.vm)),
      );
    });
    // A command that has timed out still runs after the thaw.
    const runNext = (): void => {
      if (!this.#process.isAlive || !this.#process.isFrozenByGuard)
        return this.#commands.shift()?.();
      if (world.nowUs >= timeoutAtUs)
        answer(failed(new DwcpError('ERR_DWCP_TIMEOUT', 'the test VM did not answer')));
      this.#guests.later(FROZEN_POLL_US, runNext);
    };
    this.#guests.later(COMMAND_US, runNext);
  }
}
