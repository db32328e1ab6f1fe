/** The memory that the two ends of a link's benchmark transfer, again and again. */
import { createHash } from 'node:crypto';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  type NativeRegion,
} from '../../src/native.ts';
import type { BulkLink } from '../../src/ports/transport.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

/** Pages are digested under a key, as in a migration. */
const TRANSFER = { transferId: 1, epoch: 1, digestKey: '5a'.repeat(16) };
/** So many passes are queued at once, so that the link never idles while a pass's end is acknowledged. */
const PASSES_AHEAD = 4;

/** Prefaulted random pages, which differ between the sender and the receiver until they are sent. */
export class TestPages {
  readonly #region: NativeRegion;
  readonly #count: number;

  constructor(isSender: boolean, sizeBytes: number) {
    this.#region = createRegion({ name: 'bench', sizeBytes });
    this.#count = sizeBytes / PAGE_BYTES;
    fillRegionWithTestPages(this.#region, isSender ? 1 : 2, 0);
  }

  /** Sends all pages while `wantsPass` asks for another pass, and resolves once all is acknowledged. */
  send(
    link: BulkLink,
    wantsPass: (sentPasses: number) => boolean,
    isZeroCopy = false,
  ): Promise<{ readonly passes: number; readonly bytes: number }> {
    const pages = createPageSet(this.#count);
    pages.addAll();
    let [sent, acked] = [0, 0];
    return new Promise((resolve, reject) => {
      const sendAhead = (): void => {
        for (; sent < acked + PASSES_AHEAD && wantsPass(sent); sent += 1) sender.send(pages);
        if (acked === sent) resolve({ passes: sent, bytes: sender.counters().ackedBytes });
      };
      const sender = link.sendPages({ ...TRANSFER, region: this.#region, isZeroCopy }, (event) => {
        if (event.type === 'failed') return reject(event.error);
        acked += 1;
        sendAhead();
      });
      sendAhead();
    });
  }

  /** A failure ends the process. */
  receive(link: BulkLink, isZeroCopy = false): ReturnType<BulkLink['receivePages']> {
    return link.receivePages({ ...TRANSFER, region: this.#region, isZeroCopy }, ({ error }) => {
      throw error;
    });
  }

  digest(): string {
    return createHash('sha256')
      .update(digestPages(this.#region, 0, this.#count))
      .digest('hex');
  }
}
