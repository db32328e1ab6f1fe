/** Implements `PageSharing` for one link of the native engine. See `native/cache/arrived_pages.h`. */
import { randomBytes } from 'node:crypto';
import { type NativeEngine, openProcessRam } from '../native.ts';
import { PAGE_SHARING_KEY_BYTES, type PageSharing } from '../ports/transport/page-sharing.ts';
import { attempt } from '../util/steps.ts';

export function createNativePageSharing(engine: NativeEngine, link: number): PageSharing {
  const ownKey = randomBytes(PAGE_SHARING_KEY_BYTES);
  return {
    key: ownKey.toString('hex'),
    lend(transferId, { pid, ranges }) {
      // Without this memory the pages are only sent in full.
      const memory = attempt(() => openProcessRam(pid, ranges));
      if (!memory.ok) return;
      engine.lendPages(link, transferId, ownKey, memory.value);
      memory.value.close();
    },
    use: (transferId, key) => engine.sharePages(link, transferId, Buffer.from(key, 'hex')),
  };
}
