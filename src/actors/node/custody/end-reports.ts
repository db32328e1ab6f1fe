/**
 * This host's reports of how its VMs ended, until the log has them. They are durable, because a VM
 * may end without a quorum, or in a cluster whose data format has no wanted states yet.
 */

import type { EventNote } from '../../../ports/events.ts';
import type { ExitCause } from '../../../ports/hypervisor.ts';
import {
  type RunEnd,
  type RunEnding,
  STOPPED_WITHOUT_PROCESS,
} from '../../../ports/ownership/wanted.ts';
import type { Storage } from '../../../ports/storage.ts';
import {
  disownsProcess,
  isRunEndingKind,
  supersedesRunEnd,
} from '../../../protocols/ownership/wanted.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { readJson } from '../../../util/input/json.ts';
import { eventNoteSchema } from '../../events/schemas.ts';

const END_REPORT_KEY_PREFIX = 'lost/';

export interface EndReport extends RunEnd {
  readonly event?: EventNote;
}

export class VmEndReports {
  onAdded: (vm: string) => void = () => {};
  /** When and why a VM has ended, for the cluster's history. */
  noteOf: (vm: string, ending: RunEnding) => EventNote = () => ({});
  /** Their reports wait until the hypervisor has told a crash from a shutdown. */
  readonly vmsBeingExplained: Set<string> = new Set();
  readonly bootId: string;
  /** The host has certainly stayed up since the agent before this one ran. */
  readonly #hasHostStayedUp: boolean;
  readonly #host: string;
  readonly #storage: Storage;
  readonly #unloggedEndByVm = new Map<string, EndReport>();

  constructor(host: string, bootId: string, storage: Storage, hasHostStayedUp = false) {
    this.#hasHostStayedUp = hasHostStayedUp;
    this.#host = host;
    this.bootId = bootId;
    this.#storage = storage;
  }

  get pending(): ReadonlyMap<string, EndReport> {
    return this.#unloggedEndByVm;
  }

  /** Reads the reports of earlier agents. An unreadable one leaves its VM off. */
  read(done: () => void): void {
    this.#storage.list(END_REPORT_KEY_PREFIX, (listing) => {
      for (const { key, value } of listing.ok ? listing.value : []) {
        const stored: Partial<EndReport> = Object(readJson(value));
        // Up to data format 3, only the boot id told whether an agent had seen the VM end.
        const { epoch, bootId = null, ending = bootId === null ? 'hostDown' : 'shutDown' } = stored;
        if (typeof epoch !== 'number' || !isRunEndingKind(ending)) continue;
        this.#unloggedEndByVm.set(key.slice(END_REPORT_KEY_PREFIX.length), {
          host: this.#host,
          epoch,
          ending,
          // A stop that 0.3.0 stored has no note, and may have been a release.
          bootId: ending === 'stopped' && stored.event === undefined ? null : bootId,
          event: eventNoteSchema.safeParse(stored.event).data ?? {},
        });
      }
      done();
    });
  }

  /**
   * `reason` is for the history. If the report cannot be stored, it still counts until this agent
   * stops.
   */
  add(
    vm: string,
    epoch: number,
    ending: RunEnding,
    reason?: string,
    done: Completion<void> = () => {},
  ): void {
    const bootId = ending === 'hostDown' ? null : this.bootId;
    const event = { ...this.noteOf(vm, ending), ...(reason && { reason }) };
    const end = { host: this.#host, epoch, ending, bootId, event };
    const pendingEnd = this.#unloggedEndByVm.get(vm);
    // A guest that was asked to shut down may be forced off before the log has heard of either.
    const isSameEnd =
      pendingEnd?.epoch === epoch && pendingEnd.ending === ending && pendingEnd.bootId === bootId;
    if (isSameEnd && reason && reason !== pendingEnd.event?.reason) this.#replace(vm, end, done);
    else this.#store(vm, end, done);
  }

  /** For a VM that ended while no agent ran. A host's own shutdown shuts its VMs down too. */
  addUnwatched(vm: string, epoch: number, cause: ExitCause | undefined): void {
    this.add(vm, epoch, cause === 'shutDown' && this.#hasHostStayedUp ? 'shutDown' : 'hostDown');
  }

  /** The VM is off already, or runs on outside dwcp. Either way, the cluster must not restart it. */
  addStopWithoutProcess(
    vm: string,
    epoch: number,
    note: EventNote = {},
    done: Completion<void> = () => {},
  ): void {
    const event = { ...this.noteOf(vm, 'stopped'), ...note };
    this.#store(vm, { host: this.#host, epoch, ...STOPPED_WITHOUT_PROCESS, event }, done);
  }

  /** Leaves it to autostart alone to start the VMs that have ended. */
  markAllEndsUnexplained(): void {
    for (const [vm, end] of this.#unloggedEndByVm)
      this.#store(vm, { ...end, ending: 'unexplained' }, () => {});
  }

  #store(vm: string, end: EndReport, done: Completion<void>): void {
    const pendingEnd = this.#unloggedEndByVm.get(vm) ?? null;
    if (!supersedesRunEnd(end, pendingEnd) && !disownsProcess(end, pendingEnd))
      return done(succeeded(undefined));
    this.#replace(vm, end, done);
  }

  #replace(vm: string, end: EndReport, done: Completion<void>): void {
    this.#unloggedEndByVm.set(vm, end);
    this.#storage.put(
      END_REPORT_KEY_PREFIX + vm,
      new TextEncoder().encode(JSON.stringify(end)),
      done,
    );
    this.onAdded(vm);
  }

  /** Keeps a later report of the VM. */
  remove(vm: string, end: EndReport, done: Completion<void>): void {
    if (this.#unloggedEndByVm.get(vm) !== end) return done(succeeded(undefined));
    this.#storage.remove(END_REPORT_KEY_PREFIX + vm, (removed) => {
      if (removed.ok && this.#unloggedEndByVm.get(vm) === end) this.#unloggedEndByVm.delete(vm);
      done(removed);
    });
  }
}
