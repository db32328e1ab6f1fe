/**
 * An "off note" is a durable record that a VM which this host owns is not running here: it was
 * taken over from another host but not yet started, or has exited but is not yet unregistered. An
 * owned VM may start only if it has such a note, so a lost note causes a refusal, never a second
 * copy.
 */
import type { Ownership } from '../../../ports/group/ownership.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { Storage, StoredRecord } from '../../../ports/storage.ts';
import type { OffNote } from '../../../protocols/ownership/custody.ts';
import type { Completion } from '../../../util/errors.ts';
import { readJson } from '../../../util/input/json.ts';

const PREFIX = 'off/';

export interface OffNotesParts {
  readonly host: string;
  readonly storage: Storage;
  readonly ownership: Ownership;
}

export class OffNotes {
  readonly #parts: OffNotesParts;
  readonly #notes: Map<string, OffNote>;
  /**
   * For each VM that this host owns, the last seen ownership epoch, which rises with each new
   * owner.
   */
  readonly #owned = new Map<string, number>();

  constructor(parts: OffNotesParts, recovered: ReadonlyMap<string, OffNote>) {
    this.#parts = parts;
    this.#notes = new Map(recovered);
    const { host, ownership } = parts;
    for (const { vm, owner, epoch } of ownership.list()) {
      if (owner === host) this.#owned.set(vm, epoch);
    }
    ownership.onChange((vm, now) => this.#changed(vm, now));
  }

  get(vm: string): OffNote | null {
    return this.#notes.get(vm) ?? null;
  }

  listEnded(): readonly { readonly vm: string; readonly epoch: number }[] {
    return [...this.#notes].flatMap(([vm, { epoch, isEnded }]) => (isEnded ? { vm, epoch } : []));
  }

  /** Records that the VM's process of `epoch` has exited, or is no longer managed. */
  ended(vm: string, epoch: number): void {
    this.#put(vm, { epoch, isEnded: true });
  }

  /** Removes the note, because a process of the VM is or may be alive on this host. */
  drop(vm: string, done?: Completion<void>): void {
    if (this.#notes.delete(vm) || done) this.#parts.storage.remove(PREFIX + vm, done ?? (() => {}));
  }

  /** Removes the note once the VM of `epoch` is unregistered from the log. */
  unregistered(vm: string, epoch: number): void {
    if (this.get(vm)?.epoch === epoch) this.drop(vm);
  }

  #changed(vm: string, now: VmOwnership | null): void {
    const { host, ownership } = this.#parts;
    const before = this.#owned.get(vm);
    const entry = now?.owner === host ? now : null;
    if (entry === null) this.#owned.delete(vm);
    else this.#owned.set(vm, entry.epoch);
    // Ignore log entries that are replayed at startup. They do not prove that the VM is off,
    // because an earlier agent process may have started the VM after they were written.
    if (before === entry?.epoch || ownership.hasCaughtUp?.() === false) return;
    if (entry === null || entry.by.type === 'migrated') return this.drop(vm);
    this.#put(vm, { epoch: entry.epoch, isEnded: false });
  }

  #put(vm: string, note: OffNote): void {
    this.#notes.set(vm, note);
    keepOffNote(this.#parts.storage, vm, note, () => {});
  }
}

export function keepOffNote(
  storage: Storage,
  vm: string,
  note: OffNote,
  done: Completion<void>,
): void {
  storage.put(PREFIX + vm, new TextEncoder().encode(JSON.stringify(note)), done);
}

/** Returns the notes by VM name. Malformed records are ignored. */
export function decodeOffNotes(records: readonly StoredRecord[]): Map<string, OffNote> {
  const notes = new Map<string, OffNote>();
  for (const { key, value } of records) {
    const fields = readJson(new TextDecoder().decode(value)) as Partial<OffNote> | null | undefined;
    if (typeof fields?.epoch !== 'number') continue;
    notes.set(key.slice(PREFIX.length), { epoch: fields.epoch, isEnded: fields.isEnded === true });
  }
  return notes;
}
