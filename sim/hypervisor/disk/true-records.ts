/**
 * Checks that the hosts' image records are accurate. The image that a VM leaves behind must be
 * marked stale before the VM runs elsewhere. After all faults have ended, no running VM's image may
 * be marked stale.
 */

import type { World } from '../../world/world.ts';
import type { GuestInstance, GuestLog } from '../guest-log.ts';
import { imageRecordsOf } from './records.ts';

export class TrueImageRecords {
  readonly #world: World;
  readonly #log: GuestLog;
  /** For each VM, the process that had run last at the previous check. */
  readonly #last = new Map<string, GuestInstance | null>();
  #checkedVersion = 0;

  constructor(world: World, log: GuestLog) {
    this.#world = world;
    this.#log = log;
  }

  check(): string | null {
    if (this.#checkedVersion === this.#log.version) return null;
    this.#checkedVersion = this.#log.version;
    for (const { vm, last } of this.#log.vms.values()) {
      const before = this.#last.get(vm) ?? null;
      if (before === last) continue;
      this.#last.set(vm, last);
      if (before === null || last === null) continue;
      const left = before.block.images.filter((image) => !last.block.images.includes(image));
      const unmarked = left.find(({ path }) => !this.#isStale(before, path));
      if (unmarked === undefined) continue;
      return `${vm} runs at ${last.host}, and ${before.host} has not marked ${unmarked.path} stale`;
    }
    return null;
  }

  checkWhenHealed(): string | null {
    for (const { vm, runner } of this.#log.vms.values()) {
      if (runner === null) continue;
      for (const { path } of runner.block.images) {
        const state = this.#stateOf(runner, path) ?? 'here';
        if (state !== 'here') return `${vm} runs on ${path}, whose record says "${state}"`;
      }
    }
    return null;
  }

  /**
   * `arriving` counts as stale too: a paused VM may start migrating back before it has run, which
   * makes its old image a migration target.
   */
  #isStale(copy: GuestInstance, file: string): boolean {
    const state = this.#stateOf(copy, file);
    return state === 'left' || state === 'arriving';
  }

  #stateOf({ host }: GuestInstance, file: string): string | undefined {
    return imageRecordsOf(this.#world.hostNamed(host)).recordsOfFiles([file])[0]?.state;
  }
}
