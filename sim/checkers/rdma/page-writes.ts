/**
 * Checks that a round reported as complete is in the destination's memory, and that a guest resumes
 * with exactly its old pages.
 */
import type { VersionedMemory } from '../../rdma/memory.ts';
import type { RdmaMigration } from '../../rdma/migration.ts';

export class RdmaPageWriteChecker {
  finding: string | null = null;
  /** The rounds under way in the source's session, oldest first: each page with its version at the scan. */
  #rounds: ReadonlyMap<number, number>[] = [];

  begins(): void {
    this.#rounds = [];
  }

  sends({ source }: RdmaMigration, pages: readonly number[]): void {
    this.#rounds.push(new Map(pages.map((page) => [page, source.read(page)])));
  }

  onWritten({ destination, number }: RdmaMigration): void {
    for (const [page, version] of this.#rounds.shift() ?? []) {
      if (destination.read(page) >= version) continue;
      this.finding ??= `a round of guest ${number} counts as landed without its page ${page}`;
    }
  }

  resumes({ source, destination, number }: RdmaMigration): void {
    const page = firstDifferentPage(source, destination);
    if (page === null) return;
    this.finding ??= `guest ${number} resumes with another page ${page} than it had`;
  }
}

function firstDifferentPage(a: VersionedMemory, b: VersionedMemory): number | null {
  const page = a.versions.findIndex((version, index) => version !== b.read(index));
  return page < 0 ? null : page;
}
