/**
 * Bounds how long room is kept for an urgent VM. Its start may never come, because nobody can fence
 * its host or its boot keeps failing, and the other VMs must not stay off for that.
 */

/** Beyond the wait for fencing: enough for a lease, the locks of NFS, and a few attempts. */
const MARGIN_MS = 180_000;

interface Keeping {
  readonly sinceUs: number;
  readonly lastUs: number;
}

export class KeptRoomLimit {
  readonly #fencingAfterMs: () => number;
  readonly #keepingByVm = new Map<string, Keeping>();

  constructor(fencingAfterMs: () => number) {
    this.#fencingAfterMs = fencingAfterMs;
  }

  /** Call it whenever there is room for the VM. The time counts from the first call of a series. */
  allows(vm: string, nowUs: number): boolean {
    const limitUs = (this.#fencingAfterMs() + MARGIN_MS) * 1000;
    for (const [each, { lastUs }] of this.#keepingByVm)
      if (nowUs - lastUs > limitUs) this.#keepingByVm.delete(each);
    const sinceUs = this.#keepingByVm.get(vm)?.sinceUs ?? nowUs;
    this.#keepingByVm.set(vm, { sinceUs, lastUs: nowUs });
    return nowUs - sinceUs < limitUs;
  }
}
