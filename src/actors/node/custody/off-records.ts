/**
 * An "off note" is a durable record that a VM which this host owns is not running here: it was
 * taken over from another host but not yet started, or has exited but is not yet unregistered. An
 * owned VM may start only if it has such a note, so a lost note causes a refusal, never a second
 * copy. During a start, a `VmStartRecord` is at times stored in its place, and after a release the
 * `ReleasedProcess`.
 */

import { z } from 'zod';
import type { Ownership } from '../../../ports/group/ownership.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { Storage, StoredRecord } from '../../../ports/storage.ts';
import type { VmHostServices } from '../../../ports/vms.ts';
import {
  unfinishedStartStage,
  type VmOffRecord,
  type VmStartRecord,
} from '../../../protocols/ownership/custody.ts';
import { type Completion, succeeded } from '../../../util/errors.ts';
import { type Parsed, readJson } from '../../../util/input/json.ts';

const OFF_RECORD_KEY_PREFIX = 'off/';

/** A process that runs on outside dwcp, and the ownership epoch under which its VM is registered. */
const releasedSchema = z.object({ pid: z.int(), startTicks: z.int(), epoch: z.int() });

export type ReleasedProcess = Parsed<typeof releasedSchema>;

const startSchema = z.object({ stage: z.enum(['registering', 'launching']), epoch: z.number() });

const offRecordSchema = z.object({
  epoch: z.number(),
  isEnded: z.boolean().catch(false),
  start: startSchema.nullable().catch(null),
  released: releasedSchema.nullable().catch(null),
});

/**
 * With `start` or `released`, the epoch is 0, which no VM has. So no version of dwcp takes it as
 * proof that the VM is off.
 */
export interface StoredOffRecord extends VmOffRecord {
  readonly start?: VmStartRecord;
  readonly released?: ReleasedProcess;
}

export interface VmOffRecordsDependencies extends Pick<VmHostServices, 'isProcessAlive'> {
  readonly host: string;
  readonly storage: Storage;
  readonly ownership: Ownership;
}

export class VmOffRecords {
  readonly #dependencies: VmOffRecordsDependencies;
  readonly #records: Map<string, StoredOffRecord>;
  /**
   * For each VM that this host owns, the last seen ownership epoch, which rises with each new
   * owner.
   */
  readonly #epochByOwnedVm = new Map<string, number>();

  constructor(
    dependencies: VmOffRecordsDependencies,
    recovered: ReadonlyMap<string, StoredOffRecord>,
  ) {
    this.#dependencies = dependencies;
    this.#records = new Map(recovered);
    const { host, ownership } = dependencies;
    for (const { vm, owner, epoch } of ownership.list()) {
      if (owner === host) this.#epochByOwnedVm.set(vm, epoch);
    }
    ownership.onChange((vm, currentOwnership) => this.#onOwnershipChanged(vm, currentOwnership));
  }

  /** A released process that has exited by now is recorded as ended first. */
  get(vm: string): StoredOffRecord | null {
    const released = this.#records.get(vm)?.released;
    if (released !== undefined && this.#dependencies.isProcessAlive?.(released) === false)
      this.endRelease(vm);
    return this.#records.get(vm) ?? null;
  }

  listOwnedVms(): readonly string[] {
    return [...this.#epochByOwnedVm.keys()];
  }

  listEndedVms(): readonly { readonly vm: string; readonly epoch: number }[] {
    return [...this.#records].flatMap(([vm, { epoch, isEnded }]) => (isEnded ? { vm, epoch } : []));
  }

  /** Records that the VM's process of `epoch` has exited, or is no longer managed. */
  ended(vm: string, epoch: number): void {
    this.#put(vm, { epoch, isEnded: true });
  }

  recordRelease(vm: string, { pid, startTicks, epoch }: ReleasedProcess): void {
    this.#put(vm, { epoch: 0, isEnded: false, released: { pid, startTicks, epoch } });
  }

  listReleasedVms(): readonly { readonly vm: string; readonly epoch: number }[] {
    return [...this.#records].flatMap(([vm, { released }]) =>
      released ? { vm, epoch: released.epoch } : [],
    );
  }

  /** The VM's released process, if it may still run. */
  releasedProcessOf(vm: string): ReleasedProcess | null {
    return this.get(vm)?.released ?? null;
  }

  /** From now on, the VM's released process prevents no start. */
  endRelease(vm: string): void {
    const released = this.#records.get(vm)?.released;
    if (released !== undefined) this.ended(vm, released.epoch);
  }

  /** Null unless this host owns the VM for a start that has not yet recorded a process. */
  unfinishedStartStage(vm: string): VmStartRecord['stage'] | null {
    const { host, ownership } = this.#dependencies;
    const entry = ownership.get(vm);
    // A log that is being replayed may still lack the run that shows the record to be outdated.
    if (entry?.owner !== host || ownership.hasCaughtUp?.() === false) return null;
    return unfinishedStartStage(entry, this.#records.get(vm)?.start ?? null, ownership.history(vm));
  }

  /** Skips `registering` while the log is replayed, because this host may turn out to own the VM. */
  recordStart(vm: string, start: VmStartRecord, done: Completion<void>): void {
    if (start.stage === 'registering' && this.#dependencies.ownership.hasCaughtUp?.() === false)
      return done(succeeded(undefined));
    this.#put(vm, { epoch: 0, isEnded: false, start }, done);
  }

  /** Removes the note, because a process of the VM is or may be alive on this host. */
  drop(vm: string): void {
    if (this.#records.delete(vm))
      this.#dependencies.storage.remove(OFF_RECORD_KEY_PREFIX + vm, () => {});
  }

  /** Removes the note once the VM of `epoch` is unregistered from the log. */
  onVmUnregistered(vm: string, epoch: number): void {
    if (this.get(vm)?.epoch === epoch) this.drop(vm);
  }

  #onOwnershipChanged(vm: string, currentOwnership: VmOwnership | null): void {
    const { host, ownership } = this.#dependencies;
    const previousEpoch = this.#epochByOwnedVm.get(vm);
    const entry = currentOwnership?.owner === host ? currentOwnership : null;
    if (entry === null) this.#epochByOwnedVm.delete(vm);
    else this.#epochByOwnedVm.set(vm, entry.epoch);
    // Ignore log entries that are replayed at startup. They do not prove that the VM is off,
    // because an earlier agent process may have started the VM after they were written.
    if (previousEpoch === entry?.epoch || ownership.hasCaughtUp?.() === false) return;
    // A new epoch, as from a forced recovery, does not end a released process.
    const released = this.releasedProcessOf(vm);
    if (released !== null)
      return this.recordRelease(vm, { ...released, epoch: entry?.epoch ?? released.epoch });
    if (entry === null || entry.by.type === 'migrated') return this.drop(vm);
    this.#put(vm, { epoch: entry.epoch, isEnded: false });
  }

  #put(vm: string, offRecord: StoredOffRecord, done: Completion<void> = () => {}): void {
    this.#records.set(vm, offRecord);
    storeOffRecord(this.#dependencies.storage, vm, offRecord, done);
  }
}

export function storeOffRecord(
  storage: Storage,
  vm: string,
  offRecord: VmOffRecord,
  done: Completion<void>,
): void {
  storage.put(
    OFF_RECORD_KEY_PREFIX + vm,
    new TextEncoder().encode(JSON.stringify(offRecord)),
    done,
  );
}

/** Returns the notes by VM name. Malformed records are ignored. */
export function decodeOffRecords(records: readonly StoredRecord[]): Map<string, StoredOffRecord> {
  const offRecords = new Map<string, StoredOffRecord>();
  for (const { key, value } of records) {
    const stored = offRecordSchema.safeParse(readJson(value)).data;
    if (stored === undefined) continue;
    const { start, released, ...record } = stored;
    offRecords.set(key.slice(OFF_RECORD_KEY_PREFIX.length), {
      ...record,
      ...(start && { start }),
      ...(released && { released }),
    });
  }
  return offRecords;
}
