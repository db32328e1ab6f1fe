/** The real implementation of `FileContents`. It compares files as a live migration does. */

import type { FileContents } from '../../../ports/volumes.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { nullUnlessHung } from '../../storage/storage.ts';
import { readBackingChain } from '../../vmm/allowed-paths.ts';
import { compareContent, readFileFingerprint } from '../../vmm/disks/contents/content.ts';
import { packNvram } from './live-state.ts';

/** A start waits for the answer. After this, equal samples have to do. */
const HASH_TIMEOUT_MS = 3_000;

export function realFileContents(socket: string | undefined): FileContents {
  return {
    backingFilesOf: (file, done) =>
      completeFromPromise(
        async () => (await readBackingChain(file).catch(nullUnlessHung))?.slice(1) ?? null,
        done,
      ),
    fingerprint: (file, done) => completeFromPromise(() => readFileFingerprint(file, true), done),
    differs: (file, content, done) =>
      completeFromPromise(async () => {
        const untilMs = performance.now() + HASH_TIMEOUT_MS;
        return (await compareContent(file, content, untilMs)) === 'different';
      }, done),
    readNvram: (vm, file, done) => completeFromPromise(() => packNvram(socket, vm, file), done),
  };
}
