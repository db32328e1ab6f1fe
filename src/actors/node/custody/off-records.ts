/**
 * An "off note" is a durable record that a VM which this host owns is not running here: it was
 * taken over from another host but not yet started, or has exited but is not yet unregistered. An
 * owned VM may start only if it has such a note, so a lost note causes a refusal, never a second
 * copy.
 */
import type { Ownership } from '../../../ports/group/ownership.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { Storage, StoredRecord } from '../../../ports/storage.ts';
import type { VmOffRecord } from '../../../protocols/ownership/custody.ts';
import type { Completion } from '../../../util/errors.ts';
import { readJson } from '../../../util/input/json.ts';

const OFF_RECORD_KEY_PREFIX = 'off/';

export interface VmOffRecordsDependencies {
  readonly host: string;
  readonly storage: Storage;
  readonly ownership: Ownership;
}

export class VmOffRecords {
  readonly #dependencies: VmOffRecordsDependencies;
  readonly #records: Map<string, VmOffRecord>;
  /**
   * For each VM that this host owns, the last seen ownership epoch, which rises with each new
   * owner.
   */
  readonly #epochByOwnedVm = new Map<string, number>();

  constructor(dependencies: VmOffRecordsDependencies, recovered: ReadonlyMap<string, VmOffRecord>) {
    this.#dependencies = dependencies;
    this.#records = new Map(recovered);
    const { host, ownership } = dependencies;
    for (const { vm, owner, epoch } of ownership.list()) {
      if (owner === host) this.#epochByOwnedVm.set(vm, epoch);
    }
    ownership.onChange((vm, currentOwnership) => this.#onOwnershipChanged(vm, currentOwnership));
  }

  get(vm: string): VmOffRecord | null {
    return this.#records.get(vm) ?? null;
  }

  listEndedVms(): readonly { readonly vm: string; readonly epoch: number }[] {
    return [...this.#records].flatMap(([vm, { epoch, isEnded }]) => (isEnded ? { vm, epoch } : []));
  }

  /** Records that the VM's process of `epoch` has exited, or is no longer managed. */
  ended(vm: string, epoch: number): void {
    this.#put(vm, { epoch, isEnded: true });
  }

  /** Removes the note, because a process of the VM is or may be alive on this host. */
  drop(vm: string, done?: Completion<void>): void {
    if (this.#records.delete(vm) || done)
      this.#dependencies.storage.remove(OFF_RECORD_KEY_PREFIX + vm, done ?? (() => {}));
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
    if (entry === null || entry.by.type === 'migrated') return this.drop(vm);
    this.#put(vm, { epoch: entry.epoch, isEnded: false });
  }

  #put(vm: string, offRecord: VmOffRecord): void {
    this.#records.set(vm, offRecord);
    storeOffRecord(this.#dependencies.storage, vm, offRecord, () => {});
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
export function decodeOffRecords(records: readonly StoredRecord[]): Map<string, VmOffRecord> {
  const offRecords = new Map<string, VmOffRecord>();
  for (const { key, value } of records) {
    const fields = readJson(new TextDecoder().decode(value)) as
      | Partial<VmOffRecord>
      | null
      | undefined;
    if (typeof fields?.epoch !== 'number') continue;
    offRecords.set(key.slice(OFF_RECORD_KEY_PREFIX.length), {
      epoch: fields.epoch,
      isEnded: fields.isEnded === true,
    });
  }
  return offRecords;
}
