/** The destination's end of a direct move: pages land in the RAM of a QEMU that waits for its devices. */
import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import type { PageSet } from '../../../ports/memory.ts';
import type { PageReceiver } from '../../../ports/transport.ts';
import { pagesTransferId } from '../../../protocols/qemu/staging.ts';
import { DwcpError } from '../../../util/errors.ts';
import { attempt } from '../../page-rounds.ts';
import { digestsIn, type LandedDigests, NEVER, zerosIfNever } from '../landed-digests.ts';
import { PAGE_BYTES } from '../memory.ts';
import type { TwinRam } from './shared-ram.ts';

/** True when the source chose the direct road and post-copy is off. Post-copy needs QEMU's own stream. */
export function goesDirect({ description, mayPostcopy = false }: IncomingOptions): boolean {
  return description.launch['memory'] === 'direct' && !mayPostcopy;
}

export class ArrivingMemory {
  /** The RAM was untouched, so the source may skip the pages that its guest never touched. */
  readonly wasEmpty: boolean;
  readonly #ram: TwinRam;
  readonly #receiver: PageReceiver;
  /** Digests of the pages that an earlier attempt left. Null until the source asks for their hashes. */
  #before: BigUint64Array | null = null;
  /** The holes before anything landed, and after the twin has loaded. A read of a hole would allocate its page. */
  readonly #firstHoles: PageSet;
  #lastHoles: PageSet | null = null;
  #isClosed = false;

  /** Closes the region in the end, also after a throw. */
  constructor(ram: TwinRam, options: IncomingOptions) {
    const { link, transferId, epoch, onFailure } = options;
    const { region } = ram;
    this.#ram = ram;
    try {
      this.#firstHoles = ram.holes();
      this.wasEmpty = this.#firstHoles.size() === this.#firstHoles.pageCount;
      this.#receiver = link.receivePages(
        { transferId: pagesTransferId(transferId), epoch, region, isDirect: true },
        (event) => {
          if (!this.#isClosed) onFailure(event.error);
        },
      );
    } catch (error) {
      region.close();
      throw error;
    }
  }

  /** Hashes of pages that an earlier attempt left. The source leaves out those that are equal. */
  held(firstPage: number, pageCount: number, key: Uint8Array): Uint8Array {
    const { host, region } = this.#ram;
    const holes = this.#firstHoles;
    this.#before ??= new BigUint64Array(region.sizeBytes / PAGE_BYTES);
    this.#before.set(digestsIn(host.digestPages(region, firstPage, pageCount, holes)), firstPage);
    return host.hashPages({ region, firstPage, key, holes }, pageCount);
  }

  /** Ends the peer's writes. Throws when a RAM file lost pages, or when an RDMA device can still write. */
  revoke(): void {
    if (this.#ram.region.isLost) {
      const what = 'a RAM file of the incoming QEMU was truncated, or its file system is full';
      throw new DwcpError('ERR_DWCP_NO_ROOM', what, { hint: 'The guest goes on at its source.' });
    }
    if (this.#receiver.revoke()) return;
    throw new DwcpError('ERR_DWCP_NATIVE', 'an RDMA device keeps its key of the guest memory', {
      hint: 'Set link.transport to tcp, and see what the kernel says of the device.',
    });
  }

  /** Digests of the RAM itself, valid once the twin has loaded and until the guest runs. */
  digests(firstPage: number, pageCount: number): Uint8Array {
    this.#lastHoles ??= this.#ram.holes();
    return this.#ram.host.digestPages(this.#ram.region, firstPage, pageCount, this.#lastHoles);
  }

  /**
   * A snapshot of the digests of landed pages, for use once the guest runs. The snapshot outlives `close`. A lost link
   * has taken the digests along, and only the snapshot's reader gets that error: the guest's arrival must not fail.
   */
  landedDigests(): LandedDigests {
    const landed = attempt(() =>
      this.#receiver.digests(0, this.#ram.region.sizeBytes / PAGE_BYTES),
    );
    return (firstPage, pageCount) => {
      if (!landed.ok) throw landed.error;
      const block = digestsIn(landed.value).slice(firstPage, firstPage + pageCount);
      const before = this.#before?.subarray(firstPage);
      const orBefore = (digest: bigint, at: number): bigint =>
        digest === NEVER ? (before?.[at] ?? NEVER) : digest;
      return new Uint8Array(block.map(this.wasEmpty ? zerosIfNever : orBefore).buffer);
    };
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#receiver.close();
    this.#ram.region.close();
  }
}
