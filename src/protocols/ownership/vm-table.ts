/** The table of the VMs that have an owner. `rules.ts` says how a command changes an entry. */

import type { VmOwnership } from '../../ports/ownership/types.ts';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import { type ByteReader, ByteWriter } from './bytes.ts';
import { readVmOwnership, writeVmOwnership } from './codec.ts';
import type { VmRecord } from './rules.ts';

export class VmTable {
  /**
   * The highest epoch of any unregistered VM. A new VM starts above it, so a reused name never
   * repeats an epoch.
   */
  highestUnregisteredEpoch = 0;
  #recordByVm = new Map<string, VmRecord>();
  /** The result of `list`, until a VM changes. */
  #sorted: readonly VmOwnership[] | null = null;

  get size(): number {
    return this.#recordByVm.size;
  }

  recordOf(vm: string): VmRecord | null {
    return this.#recordByVm.get(vm) ?? null;
  }

  get(vm: string): VmOwnership | null {
    return this.recordOf(vm)?.state ?? null;
  }

  /** Sorted by name. */
  list(): readonly VmOwnership[] {
    this.#sorted ??= this.#sortedRecords().map(({ state }) => state);
    return this.#sorted;
  }

  /** Null unregisters the VM. */
  set(vm: string, record: VmRecord | null): void {
    this.#sorted = null;
    if (record !== null) return void this.#recordByVm.set(vm, record);
    const epoch = this.get(vm)?.epoch ?? 0;
    this.highestUnregisteredEpoch = Math.max(this.highestUnregisteredEpoch, epoch);
    this.#recordByVm.delete(vm);
  }

  replaceAll(records: readonly VmRecord[]): void {
    this.#recordByVm = new Map(records.map((record) => [record.state.vm, record]));
    this.#sorted = null;
  }

  /** The sorted names of the VMs whose entries differ from those in `earlier`. */
  changedSince(earlier: readonly VmOwnership[]): readonly string[] {
    const earlierByVm = new Map(earlier.map((state) => [state.vm, state]));
    return [...new Set([...earlierByVm.keys(), ...this.#recordByVm.keys()])]
      .filter((vm) => !isSameOwnership(earlierByVm.get(vm) ?? null, this.get(vm)))
      .sort();
  }

  write(writer: ByteWriter): void {
    writer.list(this.#sortedRecords(), ({ state, aborted }) => {
      writeVmOwnership(writer, state);
      writer.byte(aborted.length);
      for (const migrationId of aborted) writer.name(migrationId);
    });
  }

  read(reader: ByteReader): void {
    const readRecord = (): VmRecord => ({
      state: readVmOwnership(reader),
      aborted: Array.from({ length: reader.byte() }, () => reader.name()),
    });
    this.replaceAll(reader.list(readRecord));
  }

  #sortedRecords(): readonly VmRecord[] {
    return [...this.#recordByVm.values()].sort((a, b) => (a.state.vm < b.state.vm ? -1 : 1));
  }
}

/** A VM depends on its owner and on the destination of its prepared migration. */
export function hostsNeededBy({ owner, migration }: VmOwnership): readonly string[] {
  return migration === null || migration.to === owner ? [owner] : [owner, migration.to];
}

function isSameOwnership(a: VmOwnership | null, b: VmOwnership | null): boolean {
  return a === null || b === null ? a === b : areBytesEqual(encodeOwnership(a), encodeOwnership(b));
}

function encodeOwnership(state: VmOwnership): Uint8Array {
  const writer = new ByteWriter();
  writeVmOwnership(writer, state);
  return writer.finish();
}
