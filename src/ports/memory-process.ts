/**
 * The process and memory operations needed to run and migrate a memory guest, dwcp's built-in test
 * workload. The kernel and the native addon implement them, and so does the simulator.
 */
import type { Completion } from '../util/errors.ts';
import type { GuestReference, WorkloadReport } from './hypervisor.ts';
import type {
  DigestKey,
  Digests,
  DigestTable,
  DirtyTracker,
  PageSet,
  RamRegion,
  Region,
  RegionWriteWatch,
} from './memory.ts';

/** A range of pages, starting at `firstPage`, to hash with `key`. */
export interface PagesToHash {
  readonly region: Region;
  readonly firstPage: number;
  readonly key: Uint8Array;
}

/** Native operations on a guest's memory. They fail if the memory region has been closed. */
export interface PageOperations {
  nowUs(): number;
  /** Runs `run` soon, never inside the call. */
  later(run: () => void): void;
  after(delayMs: number, run: () => void): void;
  randomBytes(count: number): Uint8Array;
  createPageSet(pageCount: number): PageSet;
  /** Returns a digest of each page. Here and below, holes count as zeros and are not read. */
  digestPages(region: Region, firstPage: number, pageCount: number, key: DigestKey): Uint8Array;
  /** As `digestPages`, for verification: on other threads. */
  scanDigests(
    region: Region,
    firstPage: number,
    pageCount: number,
    key: DigestKey,
    done: Completion<Digests>,
  ): void;
  /**
   * Reads `pages` on other threads, and removes from the set those that have the digest which a
   * receiver's `table` records, or that have none there.
   */
  removeIntactPages(
    region: Region,
    table: DigestTable,
    pages: PageSet,
    key: DigestKey,
    done: Completion<void>,
  ): void;
  /** Absent on a simulated host. */
  readonly watchWrites?: (region: Region) => RegionWriteWatch;
  hashPages(pages: PagesToHash, pageCount: number): Uint8Array;
  /** Removes from `set` the pages that match these hashes, and returns how many they are. */
  removeEqualPages(pages: PagesToHash, hashes: Uint8Array, set: PageSet): number;
}

/**
 * An agent's connection to the process of one memory guest, dwcp's built-in test workload. Commands
 * take effect in order.
 */
export interface MemoryProcess {
  readonly reference: GuestReference;
  readonly sizeBytes: number;
  readonly architecture: string;
  readonly host: PageOperations;
  isRunning(done: Completion<boolean>): void;
  report(done: Completion<WorkloadReport>): void;
  /**
   * Pauses the guest's workload between two operations, or resumes it. A paused process still
   * answers commands.
   */
  command(command: 'pause' | 'resume', done: Completion<void>): void;
  /** True when the process lives and every thread is stopped. */
  isFrozen(): boolean;
  freeze(done: Completion<void>): void;
  thaw(): void;
  /** Completes when the process has exited. */
  kill(done: Completion<void>): void;
  /** Maps the guest's memory into the agent. Throws when the process is gone. */
  map(): RamRegion;
  trackWrites(region: Region): DirtyTracker;
  /** Calls `listener` when the guest's process is gone, but never after `disconnect`. */
  onProcessExit(listener: () => void): void;
  disconnect(): void;
}
