/** The simulated twin of `MemoryProcess`, under the shipped memory guest. Every answer takes a drawn time. */
import type { GuestReference, WorkloadReport } from '../../src/ports/hypervisor.ts';
import { type DirtyTracker, PAGE_HASH_BYTES, type Region } from '../../src/ports/memory.ts';
import type { MemoryProcess, PageHost } from '../../src/ports/memory-process.ts';
import { type Completion, failed, succeeded } from '../../src/util/errors.ts';
import type { GuestProcess } from './guest-process.ts';
import { gone, type HostGuests } from './host-guests.ts';
import { PAGE_BYTES, SimPageSet, SimRegion } from './memory.ts';

const TURN_US = [1, 600] as const;
/** The guest goes on writing until a pause reaches it. */
const COMMAND_US = [30, 2_000] as const;
const EXIT_US = [50, 3_000] as const;

export class SimMemoryProcess implements MemoryProcess {
  readonly reference: GuestReference;
  readonly sizeBytes: number;
  readonly architecture = 'simulated';
  readonly host: PageHost;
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
    this.host = {
      nowUs: () => guests.host.clock.nowUs(),
      later: (run) => guests.later(TURN_US, run),
      randomBytes: (count) => new Uint8Array(count),
      createPageSet: (pageCount) => new SimPageSet(pageCount),
      digestPages: (_region, firstPage, pageCount) => process.memory.digests(firstPage, pageCount),
      hashPages: ({ firstPage }, pageCount) => guests.world.hashes(process, firstPage, pageCount),
      removeEqualPages: ({ firstPage }, hashes, set) =>
        this.#removeEqual(firstPage, hashes, set as SimPageSet),
    };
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

  map(): Region {
    const process = this.#living();
    return new SimRegion(process.memory, () => process.catchUp());
  }

  track(): DirtyTracker {
    const { memory } = this.#living();
    memory.trackAnew();
    return {
      backend: 'pagemap-scan',
      scan: (into) => {
        this.#living().catchUp();
        memory.scan(into as SimPageSet);
        return { dirtyPages: into.size(), elapsedUs: 0 };
      },
      close: () => {},
    };
  }

  onGone(listener: () => void): void {
    const tell = (): void => {
      if (this.#isConnected) listener();
    };
    this.#process.whenExited(() => this.#guests.later(EXIT_US, tell));
  }

  disconnect(): void {
    this.#isConnected = false;
  }

  #living(): GuestProcess {
    if (!this.#process.isAlive) throw gone(this.#process.vm);
    return this.#process;
  }

  #ask<T>(done: Completion<T>, work: () => T): void {
    const isSent = this.#isConnected;
    this.#commands.push(() => {
      done(isSent && this.#process.isAlive ? succeeded(work()) : failed(gone(this.#process.vm)));
    });
    this.#guests.later(COMMAND_US, () => this.#commands.shift()?.());
  }

  /** The ledger's checker hears of every verdict. */
  #removeEqual(firstPage: number, hashes: Uint8Array, set: SimPageSet): number {
    const { world } = this.#guests;
    const before = set.size();
    for (let at = 0; at < hashes.length; at += PAGE_HASH_BYTES) {
      const page = firstPage + at / PAGE_HASH_BYTES;
      const own = this.#process.memory.hashes(page, 1);
      if (own.some((byte, index) => byte !== hashes[at + index]))
        world.missing(this.#process, page);
      else if (set.pages.delete(page)) world.held(this.#process, page);
    }
    return before - set.size();
  }
}
