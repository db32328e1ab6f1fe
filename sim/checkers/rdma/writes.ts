/**
 * Checks that nothing is written into a region after access was revoked or its guest resumed, that
 * no write of an earlier session arrives in a later one, and that no older version overwrites a
 * newer one.
 */
import type { VersionedMemory } from '../../rdma/memory.ts';
import type { RdmaRegion } from '../../rdma/region.ts';

export class RdmaWrites {
  finding: string | null = null;
  readonly #revoked = new Set<number>();
  readonly #newest = new Map<VersionedMemory, number>();

  opens(session: number, memory: VersionedMemory): void {
    this.#newest.set(memory, session);
  }

  revoked(session: number): void {
    this.#revoked.add(session);
  }

  placed({ memory, session }: RdmaRegion, page: number, version: number): void {
    const what = `a write of session ${session} into page ${page}`;
    if (memory.isRunning) this.#recordFinding(`${what} came after the guest resumed`);
    if (this.#revoked.has(session)) this.#recordFinding(`${what} came after it was revoked`);
    const newest = this.#newest.get(memory) ?? session;
    if (newest > session) this.#recordFinding(`${what} came in session ${newest}`);
    if (memory.read(page) > version) this.#recordFinding(`${what} came late, over something newer`);
  }

  #recordFinding(message: string): void {
    this.finding ??= message;
  }
}
