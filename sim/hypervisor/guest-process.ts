/**
 * Simulates a VM's process, which outlives agents and has memory and a workload that writes to it.
 * The workload's state lives only in that memory, so a migrated copy continues from what it
 * received. Operations run lazily when the memory is accessed, as many as the elapsed time allows,
 * so a VM costs no events.
 */

import type { GuestReference, MigratedKind } from '../../src/ports/hypervisor.ts';
import type { ParkingProgress } from '../../src/ports/storage-handover.ts';
import type { SimHost } from '../world/world.ts';
import type { SimRamFile } from './direct/ram-file.ts';
import { BlockLayer } from './disk/block-layer.ts';
import type { GuestInstance, GuestLog } from './guest-log.ts';
import { SimMemory } from './memory.ts';

export interface GuestProcessOptions {
  readonly kind: MigratedKind;
  readonly vm: string;
  readonly host: SimHost;
  readonly log: GuestLog;
  readonly instance: number;
  readonly pageCount: number;
  /** The size that the VM reports and occupies. Without one, it takes none of its host's memory. */
  readonly declaredBytes?: number | undefined;
  /** The top image of each drive, which the host must have. Default: no drives. */
  readonly diskFiles?: readonly string[];
  /** The shared file that holds the memory. Default: private memory. */
  readonly ram?: SimRamFile | null;
  readonly epoch: number;
  /** Between two operations of the workload. */
  readonly operationUs: number;
}

/** Pages that most operations write to. */
const HOT_PAGES = 6;
/**
 * The layout of page 0: the operation counter, then a ring of recent operations and the copies that
 * ran them.
 */
const COUNTER_WORD = 0;
const LOG_WORD = 2;
const LOG_ENTRIES = 64;
const WORDS_PER_OPERATION = 4;
const OPERATIONS_PER_DISK_WRITE = 4;
const OPERATIONS_PER_DISK_READ = 8;

export class GuestProcess implements GuestInstance {
  readonly kind: MigratedKind;
  readonly vm: string;
  readonly instance: number;
  readonly epoch: number;
  readonly pid: number;
  readonly declaredBytes: number | undefined;
  readonly memory: SimMemory;
  /** The same object as `memory`, where the memory is a shared file. */
  readonly ram: SimRamFile | null;
  readonly block: BlockLayer;
  readonly operationUs: number;
  /** The pages that post-copy has yet to bring. The guest waits when it touches one. */
  readonly missingPages: Set<number> = new Set();
  /** An agent has marked the process as a recorded VM. */
  isProtected = false;
  /** An agent has begun to release the process. */
  wasReleased = false;
  /** The guest runs a guest of its own, whose virtual APIC is the last page. */
  isNesting = false;
  /** Since when its storage client has been frozen or dead. */
  silentSinceUs: number | null = null;
  readonly #host: SimHost;
  readonly #log: GuestLog;
  /** The percentage of the guest's CPU time that throttling takes away. */
  #throttlePercent = 0;
  readonly #exitListeners = new Set<() => void>();
  #isAlive = true;
  /** Its parking record, which is in the host's memory. */
  parkingProgress: ParkingProgress | null = null;
  #isFrozen = false;
  #isFrozenByGuard = false;
  /** A SIGSTOP waits for the guard's thaw. */
  #hasPendingStop = false;
  readonly #untilThawed: (() => void)[] = [];
  #isBlocked = false;
  #runs = false;
  #executing = false;
  /** The simulated time up to which the workload has run. */
  #doneUs = 0;

  constructor(options: GuestProcessOptions) {
    this.kind = options.kind;
    this.vm = options.vm;
    this.#host = options.host;
    this.#log = options.log;
    this.instance = options.instance;
    this.pid = 1_000 + options.instance;
    this.epoch = options.epoch;
    this.operationUs = options.operationUs;
    this.declaredBytes = options.declaredBytes;
    this.ram = options.ram ?? null;
    this.memory = this.ram ?? new SimMemory(options.pageCount);
    this.block = new BlockLayer(this, options.host, options.diskFiles ?? []);
  }

  get host(): string {
    return this.#host.name;
  }

  get simHost(): SimHost {
    return this.#host;
  }

  get isAlive(): boolean {
    return this.#isAlive;
  }

  /** Every thread is stopped by a signal. */
  get isFrozen(): boolean {
    return this.#isFrozen;
  }

  /** Its cgroup is frozen, which an agent's signals neither show nor end. */
  get isFrozenByGuard(): boolean {
    return this.#isFrozenByGuard;
  }

  /** The VM is not paused, whether or not its process is frozen. */
  get runs(): boolean {
    return this.#runs;
  }

  get isExecuting(): boolean {
    return this.#executing;
  }

  get counter(): number {
    return this.memory.read(0, COUNTER_WORD);
  }

  get reference(): GuestReference {
    const { kind, vm: name, pid, instance } = this;
    const socketPath = `/run/${name}-${instance}`;
    return { kind, name, pid, startTicks: instance, socketPath };
  }

  /** Gives a new VM its memory: most pages filled, some zero. */
  fill(): void {
    for (let page = 1; page < this.memory.pageCount; page += 1) {
      if (page % 4 === 0) continue;
      for (let word = 0; word < 1024; word += 7) this.memory.write(page, word, mix(page, word));
    }
  }

  throttle(percent: number): void {
    this.catchUp();
    this.#throttlePercent = percent;
  }

  setRunning(runs: boolean): void {
    this.#change(() => {
      this.#runs = runs;
      // QEMU drains its disks whenever its guest stops.
      if (!runs) this.ram?.drain();
    });
  }

  /**
   * A guest that is cut off from its storage executes nothing, although its hypervisor reports it
   * as running.
   */
  setBlocked(isBlocked: boolean): void {
    this.#change(() => {
      this.#isBlocked = isBlocked;
      if (isBlocked) this.block.forgetCache();
    });
  }

  freeze(): void {
    this.#hasPendingStop = this.#isFrozenByGuard;
    if (this.#hasPendingStop) return;
    this.#change(() => {
      this.#isFrozen = true;
      this.silentSinceUs ??= this.#host.world.nowUs;
    });
  }

  thaw(): void {
    this.#hasPendingStop = false;
    if (!this.#isFrozen) return;
    this.#change(() => {
      this.#isFrozen = false;
      if (this.#isAlive) this.silentSinceUs = null;
    });
    this.runDeferredWork();
  }

  setFrozenByGuard(isFrozen: boolean): void {
    this.#change(() => {
      this.#isFrozenByGuard = isFrozen;
      this.#isFrozen ||= this.#hasPendingStop;
    });
    if (isFrozen) return;
    if (this.#hasPendingStop) this.freeze();
    this.runDeferredWork();
  }

  /** Runs `work` now, or once the process can work again. Drops it if the process is dead. */
  whenThawed(work: () => void): void {
    if (!this.#isAlive) return;
    if (this.#isFrozen || this.#isFrozenByGuard || this.isStalled) this.#untilThawed.push(work);
    else work();
  }

  /** Its main loop waits for the shared volume. The guest runs on. */
  get isStalled(): boolean {
    return false;
  }

  kill(): void {
    if (!this.#isAlive) return;
    this.#change(() => {
      this.#isAlive = false;
      this.silentSinceUs ??= this.#host.world.nowUs;
    });
    this.block.close();
    this.died();
    for (const tell of [...this.#exitListeners]) tell();
  }

  whenExited(tell: () => void): void {
    this.#exitListeners.add(tell);
  }

  /** Drops the listeners of an agent that ended. */
  forgetAgent(): void {
    this.#exitListeners.clear();
  }

  /** Runs the workload's operations that are due by now. */
  catchUp(): void {
    if (!this.#executing) return;
    const { nowUs } = this.#host.world;
    const intervalUs = Math.round(this.operationUs / (1 - this.#throttlePercent / 100));
    while (this.#doneUs + intervalUs <= nowUs) {
      this.#doneUs = this.#operate() ? this.#doneUs + intervalUs : nowUs;
    }
  }

  /** Writes a page received in a migration. */
  writeReceivedPage(page: number, bytes: Uint8Array | null): void {
    this.catchUp();
    this.memory.writePage(page, bytes);
    if (this.missingPages.delete(page)) this.#log.arrivedLate(this, page);
  }

  protected touchedMissing(_page: number): void {}

  protected runDeferredWork(): void {
    for (const work of this.#untilThawed.splice(0)) this.whenThawed(work);
  }

  protected died(): void {}

  /** False when the operation has to wait for a page. */
  #operate(): boolean {
    const { memory, instance } = this;
    const counter = this.counter + 1;
    const draw = mix(counter, this.operationUs);
    const among = draw % 8 === 0 ? memory.pageCount - 1 : Math.min(HOT_PAGES, memory.pageCount - 1);
    const page = 1 + ((draw >>> 3) % among);
    if (this.missingPages.has(page)) {
      this.touchedMissing(page);
      return false;
    }
    const first = (draw >>> 16) % 1_000;
    for (let word = 0; word < WORDS_PER_OPERATION; word += 1) {
      memory.write(page, first + word, mix(counter, word));
    }
    if (counter % OPERATIONS_PER_DISK_WRITE === 0) this.block.write(page, first);
    if (counter % OPERATIONS_PER_DISK_READ === 0 && this.missingPages.size === 0)
      this.ram?.beginRead(1 + (first % (memory.pageCount - 1)), draw);
    if (this.isNesting && this.missingPages.size === 0)
      this.ram?.writeUntracked(memory.pageCount - 1, counter);
    memory.write(0, COUNTER_WORD, counter);
    const entry = LOG_WORD + (counter % LOG_ENTRIES) * 2;
    memory.write(0, entry, counter);
    memory.write(0, entry + 1, instance);
    return true;
  }

  #change(how: () => void): void {
    this.catchUp();
    how();
    const isHalted = this.#isFrozen || this.#isFrozenByGuard || this.#isBlocked;
    const executing = this.#isAlive && this.#runs && !isHalted;
    if (executing === this.#executing) return;
    this.#executing = executing;
    const { nowUs } = this.#host.world;
    if (executing) {
      this.#doneUs = nowUs;
      this.#log.started(this, this.counter, nowUs);
    } else {
      this.#log.stopped(this, this.counter, nowUs);
    }
  }
}

/** A hash of two numbers, so that stale page content never matches current content by accident. */
export function mix(a: number, b: number): number {
  let value = Math.imul(a ^ 0x9e3779b9, 0x85ebca6b) ^ Math.imul(b + 0x7f4a7c15, 0xc2b2ae35);
  value = Math.imul(value ^ (value >>> 15), 0x27d4eb2f);
  return (value ^ (value >>> 13)) >>> 0;
}
