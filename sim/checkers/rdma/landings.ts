/**
 * Checks that a round reported as complete is in the destination's memory, and that a guest resumes
 * with exactly its old pages.
 */
import type { VersionedMemory } from '../../rdma/memory.ts';
import type { RdmaMove } from '../../rdma/move.ts';

export class RdmaLandings {
  finding: string | null = null;
  /** The rounds under way in the source's session, oldest first: each page with its version at the scan. */
  #rounds: ReadonlyMap<number, number>[] = [];

  begins(): void {
    this.#rounds = [];
  }

  sends({ source }: RdmaMove, pages: readonly number[]): void {
    this.#rounds.push(new Map(pages.map((page) => [page, source.read(page)])));
  }

  landed({ destination, number }: RdmaMove): void {
    for (const [page, version] of this.#rounds.shift() ?? []) {
      if (destination.read(page) >= version) continue;
      this.finding ??= `a round of guest ${number} counts as landed without its page ${page}`;
    }
  }

  resumes({ source, destination, number }: RdmaMove): void {
    const page = differing(source, destination);
    if (page === null) return;
    this.finding ??= `guest ${number} resumes with another page ${page} than it had`;
  }
}

function differing(a: VersionedMemory, b: VersionedMemory): number | null {
  const page = a.versions.findIndex((version, index) => version !== b.read(index));
  return page < 0 ? null : page;
}
