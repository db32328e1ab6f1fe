/** The source's page digests for verifying a VM that migrates through QEMU's migration stream. */
import type { DigestKey } from '../../../ports/memory.ts';
import type { MemoryDigests } from '../../../ports/vmm/ram.ts';
import type { Completion } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';
import { digestOfZeros, digestsIn, NEVER } from '../digests/landed-digests.ts';
import { openRamDigests, type RamDigests } from '../digests/ram-digests.ts';
import { presentPages } from '../direct/touched-pages.ts';
import { PAGE_BYTES } from '../memory.ts';
import type { QmpAsker } from '../qmp.ts';

interface Ram {
  readonly pid: number;
  readonly memoryBytes: number;
}

export class SourceDigests implements MemoryDigests {
  readonly uncompared: string | null;
  readonly #guest: Ram;
  readonly #key: DigestKey;
  readonly #excusesDiscards: boolean;
  #ram: RamDigests | null = null;

  static async of(guest: Ram, qmp: QmpAsker, key: DigestKey): Promise<SourceDigests> {
    const sizes = await qmp.ask<{ readonly 'plugged-memory'?: number }>(
      'query-memory-size-summary',
    );
    const hasBalloon = await qmp.ask('query-balloon').then(
      () => true,
      () => false,
    );
    return new SourceDigests(guest, key, {
      hasBalloon,
      hasModules: (sizes['plugged-memory'] ?? 0) > 0,
    });
  }

  private constructor(
    guest: Ram,
    key: DigestKey,
    vm: { readonly hasBalloon: boolean; readonly hasModules: boolean },
  ) {
    this.uncompared = vm.hasModules ? 'memory modules are verified only on the direct path' : null;
    this.#guest = guest;
    this.#key = key;
    // Pages that the guest gave to its balloon get a marker instead of a digest. Without a digest
    // key, the destination runs an older release, which would mistake that marker for a digest.
    this.#excusesDiscards = vm.hasBalloon && key !== null;
  }

  read(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    complete(async () => this.#read(firstPage, pageCount), done);
  }

  /**
   * QEMU discards a page that the guest gives to its balloon, and does not send it again. Its
   * content no longer matters, so it gets a marker digest that matches any page.
   */
  #read(firstPage: number, pageCount: number): Uint8Array {
    const { pid, memoryBytes } = this.#guest;
    this.#ram ??= openRamDigests(pid, memoryBytes);
    if (!this.#excusesDiscards) return this.#ram.read(firstPage, pageCount, this.#key);
    const present = presentPages(
      pid,
      this.#ram.address + BigInt(firstPage * PAGE_BYTES),
      pageCount,
    );
    const ofZeros = digestOfZeros(this.#key);
    const digests = digestsIn(this.#ram.read(firstPage, pageCount, this.#key));
    const marked = digests.map((digest, at) =>
      digest === ofZeros && !present[at] ? NEVER : digest,
    );
    return new Uint8Array(marked.buffer);
  }

  close(): void {
    this.#ram?.close();
  }
}
