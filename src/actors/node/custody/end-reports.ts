/**
 * This host's reports of how its VMs ended, until the log has them. They are durable, because a VM
 * may end without a quorum, or in a cluster whose data format has no wanted states yet.
 */

import type { RunEnd, RunEnding } from '../../../ports/ownership/wanted.ts';
import type { Storage } from '../../../ports/storage.ts';
import { isRunEndingKind, supersedesRunEnd } from '../../../protocols/ownership/wanted.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { readJson } from '../../../util/input/json.ts';

const END_REPORT_KEY_PREFIX = 'lost/';

export class VmEndReports {
  onAdded: (vm: string) => void = () => {};
  readonly bootId: string;
  readonly #host: string;
  readonly #storage: Storage;
  readonly #unloggedEndByVm = new Map<string, RunEnd>();

  constructor(host: string, bootId: string, storage: Storage) {
    this.#host = host;
    this.bootId = bootId;
    this.#storage = storage;
  }

  get pending(): ReadonlyMap<string, RunEnd> {
    return this.#unloggedEndByVm;
  }

  /** Reads the reports of earlier agents. An unreadable one leaves its VM off. */
  read(done: () => void): void {
    this.#storage.list(END_REPORT_KEY_PREFIX, (listing) => {
      for (const { key, value } of listing.ok ? listing.value : []) {
        const stored: Partial<RunEnd> = Object(readJson(value));
        // Up to data format 3, only the boot id told whether an agent had seen the VM end.
        const { epoch, bootId = null, ending = bootId === null ? 'hostDown' : 'shutDown' } = stored;
        if (typeof epoch !== 'number' || !isRunEndingKind(ending)) continue;
        this.#unloggedEndByVm.set(key.slice(END_REPORT_KEY_PREFIX.length), {
          host: this.#host,
          epoch,
          ending,
          bootId,
        });
      }
      done();
    });
  }

  /** If the report cannot be stored, it still counts until this agent stops. */
  add(vm: string, epoch: number, ending: RunEnding, done: Completion<void> = () => {}): void {
    const bootId = ending === 'hostDown' ? null : this.bootId;
    this.#store(vm, { host: this.#host, epoch, ending, bootId }, done);
  }

  /** Leaves it to autostart alone to start the VMs that have ended. */
  markAllEndsUnexplained(): void {
    for (const [vm, end] of this.#unloggedEndByVm)
      this.#store(vm, { ...end, ending: 'unexplained' }, () => {});
  }

  #store(vm: string, end: RunEnd, done: Completion<void>): void {
    if (!supersedesRunEnd(end, this.#unloggedEndByVm.get(vm) ?? null))
      return done(succeeded(undefined));
    this.#unloggedEndByVm.set(vm, end);
    this.#storage.put(
      END_REPORT_KEY_PREFIX + vm,
      new TextEncoder().encode(JSON.stringify(end)),
      done,
    );
    this.onAdded(vm);
  }

  /** Keeps a later report of the VM. */
  remove(vm: string, end: RunEnd, done: Completion<void>): void {
    if (this.#unloggedEndByVm.get(vm) !== end) return done(succeeded(undefined));
    this.#storage.remove(END_REPORT_KEY_PREFIX + vm, (removed) => {
      if (removed.ok && this.#unloggedEndByVm.get(vm) === end) this.#unloggedEndByVm.delete(vm);
      done(removed);
    });
  }
}
