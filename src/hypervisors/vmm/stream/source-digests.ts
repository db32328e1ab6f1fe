/** The source's page digests for verifying a VM that migrates through QEMU's migration stream. */
import type { DigestKey } from '../../../ports/memory.ts';
import type { MemoryDigests } from '../../../ports/vmm/ram.ts';
import type { Completion } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';
import { digestOfZeros, digestsIn, NEVER } from '../digests/landed-digests.ts';
import { ofPrivateMemory, openRamDigests, type RamDigests } from '../digests/ram-digests.ts';
import { presentPages } from '../direct/touched-pages.ts';
import { PAGE_BYTES } from '../memory.ts';
import type { QmpAsker } from '../qmp.ts';
import { findNumaBlocks, type NumaBlock } from './numa-blocks.ts';

interface Ram {
  readonly pid: number;
  readonly memoryBytes: number;
}

interface RamPart {
  readonly ram: RamDigests;
  readonly pageCount: number;
}

export class SourceDigests implements MemoryDigests {
  readonly uncompared: string | null;
  readonly blocks: readonly string[];
  readonly #guest: Ram;
  readonly #nodes: readonly NumaBlock[];
  readonly #key: DigestKey;
  readonly #excusesDiscards: boolean;
  #parts: readonly RamPart[] | null = null;

  static async of(guest: Ram, qmp: QmpAsker, key: DigestKey): Promise<SourceDigests> {
    const [sizes, hasBalloon, nodes] = await Promise.all([
      qmp.ask<{ readonly 'plugged-memory'?: number }>('query-memory-size-summary'),
      qmp.ask('query-balloon').then(
        () => true,
        () => false,
      ),
      findNumaBlocks(qmp, guest.memoryBytes),
    ]);
    return new SourceDigests(guest, key, {
      hasBalloon,
      nodes,
      hasModules: (sizes['plugged-memory'] ?? 0) > 0,
    });
  }

  private constructor(
    guest: Ram,
    key: DigestKey,
    vm: {
      readonly hasBalloon: boolean;
      readonly hasModules: boolean;
      readonly nodes: readonly NumaBlock[];
    },
  ) {
    this.uncompared = vm.hasModules ? 'memory modules are verified only on the direct path' : null;
    this.blocks = vm.nodes.map(({ name }) => name);
    this.#guest = guest;
    this.#nodes = vm.nodes;
    this.#key = key;
    // Pages that the guest gave to its balloon get a marker instead of a digest. Without a digest
    // key, the destination runs an older release, which would mistake that marker for a digest.
    this.#excusesDiscards = vm.hasBalloon && key !== null;
  }

  read(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    complete(async () => this.#read(firstPage, pageCount), done);
  }

  #read(firstPage: number, pageCount: number): Uint8Array {
    this.#parts ??= this.#open();
    const digests: Uint8Array[] = [];
    let first = firstPage;
    for (const part of this.#parts) {
      const [from, to] = [Math.max(0, first), Math.min(part.pageCount, first + pageCount)];
      if (from < to) digests.push(this.#readPart(part.ram, from, to - from));
      first -= part.pageCount;
    }
    return Buffer.concat(digests);
  }

  #open(): readonly RamPart[] {
    const { pid, memoryBytes } = this.#guest;
    if (this.#nodes.length === 0) {
      return [{ ram: openRamDigests(pid, memoryBytes), pageCount: memoryBytes / PAGE_BYTES }];
    }
    return this.#nodes.map(({ address, sizeBytes }) => ({
      ram: ofPrivateMemory(pid, address),
      pageCount: sizeBytes / PAGE_BYTES,
    }));
  }

  /**
   * QEMU discards a page that the guest gives to its balloon, and does not send it again. Its
   * content no longer matters, so it gets a marker digest that matches any page.
   */
  #readPart(ram: RamDigests, firstPage: number, pageCount: number): Uint8Array {
    if (!this.#excusesDiscards) return ram.read(firstPage, pageCount, this.#key);
    const address = ram.address + BigInt(firstPage * PAGE_BYTES);
    const present = presentPages(this.#guest.pid, address, pageCount);
    const ofZeros = digestOfZeros(this.#key);
    const digests = digestsIn(ram.read(firstPage, pageCount, this.#key));
    const marked = digests.map((digest, at) =>
      digest === ofZeros && !present[at] ? NEVER : digest,
    );
    return new Uint8Array(marked.buffer);
  }

  close(): void {
    for (const { ram } of this.#parts ?? []) ram.close();
  }
}
