/**
 * The VMs whose process ended on this host although nobody stopped them. Each has a durable
 * note, so that one that is defined with autostart starts again once the host has rebooted.
 */
import type { Storage } from '../../../ports/storage.ts';
import type { Completion } from '../../../util/errors.ts';
import { readJson } from '../../../util/input/json.ts';

const PREFIX = 'lost/';

interface LostVm {
  /** The ownership epoch under which the VM ran. */
  readonly epoch: number;
  /**
   * The kernel's boot id if the agent saw the VM end. Such a VM may have shut itself down, so it
   * stays off until the next boot. Null if the VM vanished while the agent was down, or ended for
   * the host's shutdown.
   */
  readonly bootId: string | null;
}

export class LostVms {
  /** Called when a VM is lost. */
  onLost: (vm: string) => void = () => {};
  readonly #storage: Storage;
  readonly #bootId: string;
  readonly #notes = new Map<string, LostVm>();

  constructor(storage: Storage, bootId: string) {
    this.#storage = storage;
    this.#bootId = bootId;
  }

  /** Reads the notes of earlier agents. A malformed one is ignored, which leaves its VM off. */
  read(): void {
    this.#storage.list(PREFIX, (listed) => {
      for (const { key, value } of listed.ok ? listed.value : []) {
        const vm = key.slice(PREFIX.length);
        const note = readJson(new TextDecoder().decode(value)) as Partial<LostVm> | undefined;
        if (typeof note?.epoch !== 'number' || this.#notes.has(vm)) continue;
        this.#notes.set(vm, { epoch: note.epoch, bootId: note.bootId ?? null });
        this.onLost(vm);
      }
    });
  }

  list(): readonly string[] {
    return [...this.#notes.keys()];
  }

  epochOf(vm: string): number | null {
    return this.#notes.get(vm)?.epoch ?? null;
  }

  /** Whether the host has rebooted since the VM ended, or may have. */
  isDue(vm: string): boolean {
    return (this.#notes.get(vm) ?? { bootId: this.#bootId }).bootId !== this.#bootId;
  }

  exited(vm: string, epoch: number): void {
    this.#lost(vm, { epoch, bootId: this.#bootId });
  }

  vanished(vm: string, epoch: number): void {
    this.#lost(vm, { epoch, bootId: null });
  }

  /** Completes once no later agent can find a note of the VM either. */
  forget(vm: string, done: Completion<void>): void {
    const note = this.#notes.get(vm);
    this.#storage.remove(PREFIX + vm, (removed) => {
      if (removed.ok && this.#notes.get(vm) === note) this.#notes.delete(vm);
      done(removed);
    });
  }

  /** If the note cannot be stored, it still counts until this agent stops. */
  #lost(vm: string, note: LostVm): void {
    this.#notes.set(vm, note);
    this.#storage.put(PREFIX + vm, new TextEncoder().encode(JSON.stringify(note)), () => {});
    this.onLost(vm);
  }
}
