/**
 * The true history of a world's VMs, independent of any agent: which copy executed when, from which
 * point of the workload, and with which memory. The checkers rely only on this record.
 */
import type { RunInterval } from '../checkers/ownership.ts';
import type { BlockLayer } from './disk/block-layer.ts';
import type { SimMemory } from './memory.ts';

/** One copy of a VM: a process on a host. */
export interface GuestInstance {
  readonly instance: number;
  readonly vm: string;
  readonly host: string;
  readonly epoch: number;
  readonly memory: SimMemory;
  readonly block: BlockLayer;
  readonly isExecuting: boolean;
  /** The pages that post-copy has yet to bring. */
  readonly missingPages: ReadonlySet<number>;
}

export interface GuestStart {
  readonly vm: string;
  readonly instance: number;
  readonly host: string;
  readonly atUs: number;
  /**
   * The operation count in this copy's memory, and the count that the VM had reached when it last
   * stopped.
   */
  readonly counter: number;
  readonly doneBefore: number;
  /** The first page that differs from the copy that ran last; null when none does. */
  readonly differentPage: number | null;
  /** What is wrong with the copy's disks, or null. */
  readonly diskFlaw: string | null;
  /** Another copy that executes right now. */
  readonly beside: number | null;
}

export interface GuestFreeze {
  readonly vm: string;
  readonly host: string;
  /** True if the process had not yet sent its device state. */
  readonly hasUnsentDeviceState: boolean;
}

export interface VmHistory {
  readonly vm: string;
  runner: GuestInstance | null;
  last: GuestInstance | null;
  done: number;
  /**
   * Why the VM is unrecoverable, such as a fault that killed its only current copy. Otherwise null.
   */
  lostBecause: string | null;
  /** An operator has paused the VM and not resumed it. */
  isPausedByOperator: boolean;
}

export class GuestLog {
  readonly vms: Map<string, VmHistory> = new Map();
  readonly starts: GuestStart[] = [];
  readonly intervals: RunInterval[] = [];
  readonly freezes: GuestFreeze[] = [];
  /** Describes the first page that post-copy delivered with content different from the source's. */
  wrongLatePage: string | null = null;
  /** Rises when a VM is added, or its `runner` or `last` changes. */
  version = 0;
  /** For a copy that started with missing pages, the copy that ran before. */
  readonly #sources = new Map<GuestInstance, GuestInstance>();
  readonly #open = new Map<number, number>();

  vm(name: string): VmHistory {
    let history = this.vms.get(name);
    if (history === undefined) {
      history = {
        vm: name,
        runner: null,
        last: null,
        done: 0,
        lostBecause: null,
        isPausedByOperator: false,
      };
      this.vms.set(name, history);
      this.version += 1;
    }
    return history;
  }

  /** The VM boots again, because its memory was lost with its last copy. */
  restarts(name: string): void {
    const history = this.vm(name);
    history.last = null;
    history.done = 0;
    this.version += 1;
  }

  started(guest: GuestInstance, counter: number, atUs: number): void {
    const history = this.vm(guest.vm);
    const { last, runner } = history;
    this.starts.push({
      vm: guest.vm,
      instance: guest.instance,
      host: guest.host,
      atUs,
      counter,
      doneBefore: last === null ? counter : history.done,
      differentPage: last === null || last === guest ? null : firstDifferent(guest, last),
      diskFlaw: guest.block.findDiskInconsistency(),
      beside: runner !== null && runner !== guest ? runner.instance : null,
    });
    if (guest.missingPages.size > 0 && last !== null && last !== guest)
      this.#sources.set(guest, last);
    history.runner = guest;
    history.last = guest;
    this.version += 1;
    this.#open.set(guest.instance, this.intervals.length);
    const { vm, instance, host, epoch } = guest;
    this.intervals.push({ vm, instance, host, epoch, fromUs: atUs, toUs: null });
  }

  /** A page that was missing when the copy started is compared when it arrives. */
  arrivedLate(guest: GuestInstance, page: number): void {
    const source = this.#sources.get(guest);
    if (source === undefined || isSamePage(guest, source, page)) return;
    this.wrongLatePage ??= `${guest.vm} runs at ${guest.host} with another page ${page} than it had before`;
  }

  stopped(guest: GuestInstance, counter: number, atUs: number): void {
    const history = this.vm(guest.vm);
    if (history.runner === guest) history.runner = null;
    this.version += 1;
    history.done = Math.max(history.done, counter);
    const index = this.#open.get(guest.instance);
    this.#open.delete(guest.instance);
    if (index === undefined) return;
    const interval = this.intervals[index] as RunInterval;
    this.intervals[index] = { ...interval, toUs: atUs };
  }
}

function firstDifferent(guest: GuestInstance, last: GuestInstance): number | null {
  const { pageCount } = guest.memory;
  if (pageCount !== last.memory.pageCount) return 0;
  for (let page = 0; page < pageCount; page += 1) {
    if (!guest.missingPages.has(page) && !isSamePage(guest, last, page)) return page;
  }
  return null;
}

function isSamePage(one: GuestInstance, other: GuestInstance, page: number): boolean {
  return Buffer.compare(one.memory.page(page), other.memory.page(page)) === 0;
}
